"""Tests the batches of loads, with a stand-in for a channel."""

import asyncio
import unittest
from unittest import mock

from grpc import StatusCode

from raftlog._channel import Status
from raftlog._loads import LOAD_BYTES_MAX, RETRY_INTERVAL, LoadBatcher, can_batch
from raftlog.v1.operation_log_pb2 import ReadManyResponse, ReadOutcome, ReadRequest, ReadResponse

LOAD = ReadRequest(subjects=["s"])


def response(*searched_through: int) -> bytes:
    outcomes = [ReadOutcome(response=ReadResponse(searched_through=index)) for index in searched_through]
    return ReadManyResponse(outcomes=outcomes).SerializeToString()


class LoadBatcherTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        create_future = asyncio.get_running_loop().create_future
        self.loop = mock.Mock(create_future=create_future)
        self.loop.time.return_value = 0
        self.calls = [create_future(), create_future()]
        self.call = mock.Mock(side_effect=self.calls)
        self.batcher = LoadBatcher(self.loop, mock.Mock(call=self.call), ())

    async def test_shared_call_outlasts_an_impatient_caller(self) -> None:
        lone, impatient, patient = (self.batcher.add(LOAD, timeout) for timeout in (5, 1, 9))
        self.calls[0].set_result(response(1))
        await lone
        self.assertEqual([call.args[-1] for call in self.call.call_args_list], [5, 9])
        impatient.cancel()
        self.calls[1].set_result(response(2, 3))
        self.assertEqual(await patient, ReadResponse(searched_through=3))

    async def test_missing_call_is_tried_again_later(self) -> None:
        self.calls[0].set_result(Status(StatusCode.UNIMPLEMENTED, ""))
        self.calls[1].set_result(response(1))
        for _ in range(2):
            self.assertIsNone(await self.batcher.add(LOAD, 1))
        self.loop.time.return_value = RETRY_INTERVAL
        self.assertEqual(await self.batcher.add(LOAD, 1), ReadResponse(searched_through=1))

    def test_oversized_stale_and_traced_loads_share_no_call(self) -> None:
        self.assertTrue(can_batch(LOAD))
        self.assertFalse(can_batch(ReadRequest(subjects=["s" * LOAD_BYTES_MAX])))
        self.assertFalse(can_batch(ReadRequest(subjects=["s"], allow_stale=True)))
        modules = {"opentelemetry.trace": mock.Mock(), "opentelemetry.instrumentation.grpc": mock.Mock()}
        with mock.patch.dict("sys.modules", modules):
            self.assertFalse(can_batch(LOAD))
