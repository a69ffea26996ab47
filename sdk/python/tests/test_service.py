"""Tests the server's checks of a state machine that keeps its state itself."""

import threading
import unittest
from unittest import mock

import grpc

import raftlog
from raftlog._service import Service, Worker
from raftlog.v1.state_machine_pb2 import RestoreRequest, StateMachineOutputsRequest


class RestoreTests(unittest.TestCase):
    def restore(self, position_after: raftlog.Position, data: bytes) -> None:
        """Restores 4 bytes to index 5 of cluster 7, in a machine that reads none of them."""
        machine = mock.Mock()
        context = mock.Mock()
        worker = Worker()
        machine.position.return_value = position_after
        context.abort.side_effect = self.refuse
        thread = threading.Thread(target=worker.run)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(worker.stop)
        first = RestoreRequest()
        first.header.applied_index = 5
        first.header.cluster_id = 7
        first.header.size = 4
        Service(machine, worker).Restore(iter([first, RestoreRequest(data=data)]), context)

    def refuse(self, code: grpc.StatusCode, message: str) -> None:
        raise ConnectionError(f"{code.name}: {message}")

    def test_restore_needs_the_whole_snapshot_and_the_position(self) -> None:
        self.restore(raftlog.Position(5, 7), b"full")
        with self.assertRaisesRegex(ConnectionError, "INVALID_ARGUMENT: the snapshot ended 1 bytes before"):
            self.restore(raftlog.Position(5, 7), b"cut")
        for wrong in [raftlog.Position(0, 7), raftlog.Position(5, 0)]:
            with self.assertLogs("raftlog"), self.assertRaisesRegex(ConnectionError, "INTERNAL.*store the position"):
                self.restore(wrong, b"full")


class OutputsTests(unittest.TestCase):
    def test_invalid_output_is_sent_without_data_and_holds_up_no_other(self) -> None:
        machine = mock.Mock(spec=raftlog.EmittingStateMachine)
        worker = mock.Mock()
        worker.call.side_effect = lambda function: function()
        queue = [raftlog.Output("\ud800", b"x"), raftlog.Output("", bytes(9 << 20)), raftlog.Output("a", b"x")]
        machine.queued_output.side_effect = [*queue, None]
        machine.output_cause.return_value = ""
        response = Service(machine, worker).Outputs(StateMachineOutputsRequest(), mock.Mock())
        self.assertEqual([output.data for output in response.outputs], [b"", b"", b"x"])
