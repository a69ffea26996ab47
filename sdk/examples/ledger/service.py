"""The gRPC service raftlog.v1.StateMachine on top of a store. Nothing here is specific to a ledger."""

from __future__ import annotations

import contextlib
import logging
import sqlite3
import threading
from collections.abc import Iterator
from typing import NoReturn

import grpc

from commands import Invalid, parse_query
from raftlog.v1 import state_machine_pb2 as messages
from raftlog.v1 import state_machine_pb2_grpc
from store import INTEGER_MAX, InvalidSnapshot, NotFound, Operation, Position, Store

PROTOCOL_VERSION = 1
# Results per message, which keeps messages below their limit of 8 MiB.
RESULTS_MAX = 1000

STATUS_CODES: dict[type[Exception], grpc.StatusCode] = {
    Invalid: grpc.StatusCode.INVALID_ARGUMENT,
    InvalidSnapshot: grpc.StatusCode.INVALID_ARGUMENT,
    NotFound: grpc.StatusCode.OUT_OF_RANGE,
    sqlite3.Error: grpc.StatusCode.INTERNAL,
}


class StateMachine(state_machine_pb2_grpc.StateMachineServicer):
    def __init__(self, store: Store) -> None:
        self._store = store
        # Held by every change of the state.
        self._changing = threading.Lock()
        # The current Apply or Restore call. A new call replaces it, as its connection may be dead without notice.
        self._current: grpc.ServicerContext | None = None
        self._current_lock = threading.Lock()

    def close(self) -> None:
        """Closes the store after the current change."""
        with self._changing:
            self._store.close()

    def Apply(
        self, requests: Iterator[messages.ApplyRequest], context: grpc.ServicerContext
    ) -> Iterator[messages.ApplyResponse]:
        hello = _hello(requests, context)
        self._replace_current(context)
        with self._changing:
            position = self._store.position()
        # Without results_may_differ, members whose results differ are reported as diverged.
        yield messages.ApplyResponse(
            position=messages.ApplyPosition(
                protocol_version=PROTOCOL_VERSION,
                applied_index=position.applied_index,
                cluster_id=position.cluster_id,
            )
        )
        applied = position.applied_index
        for request in requests:
            if request.WhichOneof("message") != "operations":
                _refuse(context, "only operations may follow the hello on Apply")
            operations = _operations(applied, request.operations, context)
            if not operations:
                continue
            try:
                with self._changing:
                    self._check_current(context)
                    results = self._store.apply(hello.cluster_id, operations)
            except sqlite3.Error as error:
                # The transaction was rolled back, for example because the disk is full. The replicator shows the
                # message in its status, and sends the operations again later.
                logging.error("operation %d cannot be applied: %s", operations[0].index, error)
                failed = messages.ApplyFailed(index=operations[0].index, message=_line(error))
                yield messages.ApplyResponse(failed=failed)
                return
            yield from _results(applied, results)
            applied = operations[-1].index

    def Snapshot(
        self, request: messages.StateMachineSnapshotRequest, context: grpc.ServicerContext
    ) -> Iterator[messages.StateMachineSnapshotResponse]:
        with _errors_as_status(context):
            position, pieces = self._store.snapshot()
            yield messages.StateMachineSnapshotResponse(applied_index=position.applied_index)
            for piece in pieces:
                yield messages.StateMachineSnapshotResponse(data=piece)

    def Restore(
        self, requests: Iterator[messages.RestoreRequest], context: grpc.ServicerContext
    ) -> messages.RestoreResponse:
        header = _header(requests, context)
        self._replace_current(context)
        position = Position(header.applied_index, header.cluster_id)
        with _errors_as_status(context), self._changing:
            self._check_current(context)
            self._store.restore(position, _data(requests, header.size))
        logging.info("restored a snapshot of operation %d", position.applied_index)
        return messages.RestoreResponse()

    def Query(
        self, request: messages.StateMachineQueryRequest, context: grpc.ServicerContext
    ) -> messages.StateMachineQueryResponse:
        with _errors_as_status(context):
            answer, position = self._store.query(parse_query(request.query))
        return messages.StateMachineQueryResponse(result=answer.encode(), applied_index=position.applied_index)

    def _replace_current(self, context: grpc.ServicerContext) -> None:
        with self._current_lock:
            previous, self._current = self._current, context
        if previous is not None:
            # Ends its wait for the next message.
            previous.cancel()

    def _check_current(self, context: grpc.ServicerContext) -> None:
        with self._current_lock:
            if self._current is not context:
                message = "a newer Apply stream or a restore has replaced this stream"
                context.abort(grpc.StatusCode.ABORTED, message)


@contextlib.contextmanager
def _errors_as_status(context: grpc.ServicerContext) -> Iterator[None]:
    """Ends the call with the status code that the protocol has for an error."""
    try:
        yield
    except tuple(STATUS_CODES) as error:
        code = next(code for kind, code in STATUS_CODES.items() if isinstance(error, kind))
        context.abort(code, _line(error))


def _refuse(context: grpc.ServicerContext, message: str) -> NoReturn:
    """Ends the call, as a message violates the protocol."""
    context.abort(grpc.StatusCode.INVALID_ARGUMENT, message)
    raise AssertionError("abort raises an exception")


def _hello(requests: Iterator[messages.ApplyRequest], context: grpc.ServicerContext) -> messages.ApplyHello:
    first = next(requests, None)
    if first is None or first.WhichOneof("message") != "hello":
        _refuse(context, "the first message of Apply must be a hello")
    version = first.hello.protocol_version
    if version < PROTOCOL_VERSION:
        _refuse(context, f"the replicator supports version {version}, but this application needs {PROTOCOL_VERSION}")
    if first.hello.cluster_id == 0:
        _refuse(context, "the hello has no cluster_id")
    return first.hello


def _operations(applied: int, request: messages.ApplyOperations, context: grpc.ServicerContext) -> list[Operation]:
    operations = [Operation(operation.index, operation.data) for operation in request.operations]
    for expected, operation in enumerate(operations, applied + 1):
        if operation.index != expected or expected > INTEGER_MAX:
            _refuse(context, f"operation {operation.index} does not follow operation {expected - 1}")
    return operations


def _results(applied: int, results: list[str]) -> Iterator[messages.ApplyResponse]:
    for begin in range(0, len(results), RESULTS_MAX):
        part = [result.encode() for result in results[begin : begin + RESULTS_MAX]]
        message = messages.ApplyResults(applied_index=applied + begin + len(part), results=part)
        yield messages.ApplyResponse(results=message)


def _header(requests: Iterator[messages.RestoreRequest], context: grpc.ServicerContext) -> messages.RestoreHeader:
    first = next(requests, None)
    if first is None or first.WhichOneof("message") != "header":
        _refuse(context, "the first message of Restore must be a header")
    if not 0 < first.header.applied_index <= INTEGER_MAX or first.header.cluster_id == 0:
        _refuse(context, "the header has no valid applied_index or no cluster_id")
    return first.header


def _data(requests: Iterator[messages.RestoreRequest], size: int) -> Iterator[bytes]:
    """The pieces of a snapshot. Raises an exception unless they have exactly the announced size."""
    missing = size
    for request in requests:
        if request.WhichOneof("message") != "data" or len(request.data) > missing:
            raise InvalidSnapshot("the snapshot is longer than its announced size, or has a message without data")
        missing -= len(request.data)
        yield request.data
    if missing > 0:
        raise InvalidSnapshot(f"the snapshot ended {missing} bytes before its announced size")


def _line(error: BaseException) -> str:
    return " ".join(str(error).split())[:500]
