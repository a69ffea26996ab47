"""The gRPC service raftlog.v1.StateMachine on top of a `StateMachine`."""

from __future__ import annotations

import contextlib
import io
import logging
import queue
import threading
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import Future
from typing import Any, NoReturn, TypeVar

import grpc

from ._in_memory import Adapter
from ._machine import (
    ApplyError,
    EmittingStateMachine,
    InvalidQueryError,
    InvalidSnapshotError,
    NotFoundError,
    Position,
    StateMachine,
)
from ._outputs import sendable, size
from ._types import Operation, one_line, to_bytes, to_operation
from .v1 import state_machine_pb2 as messages
from .v1.state_machine_pb2_grpc import StateMachineServicer

Result = TypeVar("Result")

logger = logging.getLogger("raftlog")

# The first versions of the protocol with timers and with outputs.
TIMERS_VERSION = 2
OUTPUTS_VERSION = 3
INDEX_MAX = 2**63 - 1
PIECE_BYTES_MAX = 1 << 20
RESULT_BYTES_MAX = 64 << 10
# With results of the maximum length, a message stays below its limit of 8 MiB.
RESULTS_BYTES_MAX = 1 << 20
RESULTS_MAX = 1_000
# An answer with outputs ends at this number, or once it has this size.
OUTPUTS_MAX = 1_024
OUTPUTS_BYTES = 1 << 20


class Aborted(Exception):
    """The server stops, or a newer call has replaced this call."""


class ProtocolError(Exception):
    """A message violates the protocol."""


CODES: dict[type[Exception], grpc.StatusCode] = {
    Aborted: grpc.StatusCode.ABORTED,
    ProtocolError: grpc.StatusCode.INVALID_ARGUMENT,
    InvalidQueryError: grpc.StatusCode.INVALID_ARGUMENT,
    InvalidSnapshotError: grpc.StatusCode.INVALID_ARGUMENT,
    NotFoundError: grpc.StatusCode.OUT_OF_RANGE,
    grpc.RpcError: grpc.StatusCode.CANCELLED,
}


class Worker:
    """Runs the functions of all calls on one thread. Each call has at most one waiting."""

    def __init__(self) -> None:
        self._jobs: queue.SimpleQueue[tuple[Callable[[], Any], Future[Any], bool] | None] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._has_stopped = False

    def call(self, function: Callable[[], Result], *, changes_state: bool = False) -> Result:
        """If a function that changes the state raises an unexpected exception, `run` raises it."""
        result: Future[Result] = Future()
        with self._lock:
            if self._has_stopped:
                raise Aborted("the state machine is stopping")
            self._jobs.put((function, result, changes_state))
        return result.result()

    def stop(self) -> None:
        with self._lock:
            self._has_stopped = True
            self._jobs.put(None)

    def run(self) -> None:
        fatal: BaseException | None = None
        while (job := self._next()) is not None:
            function, result, changes_state = job
            try:
                if self._has_stopped:
                    raise Aborted("the state machine is stopping")
                result.set_result(function())
            except BaseException as error:
                is_expected = isinstance(error, Aborted | ApplyError | ProtocolError)
                if not isinstance(error, Exception) or (changes_state and not is_expected):
                    fatal = error
                    self.stop()
                    result.set_exception(Aborted(f"the state machine stops: {error}"))
                else:
                    result.set_exception(error)
        if fatal is not None:
            raise fatal

    def _next(self) -> tuple[Callable[[], Any], Future[Any], bool] | None:
        while True:
            # Python handles a signal that another thread has received only when this thread wakes.
            with contextlib.suppress(queue.Empty):
                return self._jobs.get(timeout=0.5)


class Service(StateMachineServicer):
    def __init__(self, machine: StateMachine, worker: Worker) -> None:
        self._machine = machine
        self._emitter = machine if isinstance(machine, EmittingStateMachine) else None
        self._worker = worker
        # The current Apply or Restore call. A new call replaces it, as its connection may be dead without notice.
        self._current: grpc.ServicerContext | None = None
        self._current_lock = threading.Lock()

    def Apply(
        self, request_iterator: Iterator[messages.ApplyRequest], context: grpc.ServicerContext
    ) -> Iterator[messages.ApplyResponse]:
        with _errors_as_status(context):
            hello = next(request_iterator, messages.ApplyRequest()).hello
            if hello.protocol_version == 0 or hello.cluster_id == 0:
                raise ProtocolError("the first message of Apply must be a hello with a version and a cluster_id")
            # A state machine that does not know outputs would take them for commands.
            version = min(hello.protocol_version, TIMERS_VERSION if self._emitter is None else OUTPUTS_VERSION)
            self._replace_current(context)
            position = self._worker.call(lambda: self._position(version))
            yield messages.ApplyResponse(position=position)
            applied = position.applied_index
            for request in request_iterator:
                operations = _operations(request, applied)
                if not operations:
                    continue
                try:
                    results, agenda = self._apply(operations, hello.cluster_id, version, context)
                except ApplyError as error:
                    # The replicator shows the message in its status, and sends the operations again later.
                    logger.error("operation %d cannot be applied: %s", applied + 1, error)
                    failed = messages.ApplyFailed(index=applied + 1, message=one_line(str(error)))
                    yield messages.ApplyResponse(failed=failed)
                    return
                for part in _parts(results):
                    applied += len(part)
                    answer = messages.ApplyResults(applied_index=applied, results=part)
                    answer.MergeFrom(agenda)
                    yield messages.ApplyResponse(results=answer)

    def _position(self, version: int) -> messages.ApplyPosition:
        index, cluster = self._machine.position()
        return messages.ApplyPosition(
            protocol_version=version,
            applied_index=index,
            cluster_id=cluster,
            results_may_differ=self._machine.results_may_differ,
            wake_at_micros=self._wake_at(version),
            last_output=self._last_output(version),
            dropped_fields=self._machine.dropped_fields if isinstance(self._machine, Adapter) else [],
            differing_output_index=self._differing_output_index(),
        )

    def _wake_at(self, version: int) -> int:
        deadline = self._machine.wake_at_micros() if version >= TIMERS_VERSION else None
        return 0 if deadline is None else min(max(deadline, 1), INDEX_MAX)

    def _last_output(self, version: int) -> int:
        return self._emitter.last_output() if self._emitter is not None and version >= OUTPUTS_VERSION else 0

    def _differing_output_index(self) -> int:
        return 0 if self._emitter is None else self._emitter.differing_output_index()

    def _apply(
        self, operations: Sequence[Operation], cluster: int, version: int, context: grpc.ServicerContext
    ) -> tuple[list[bytes], messages.ApplyResults]:
        """Returns the results, and the fields that all messages with these results have."""

        def apply() -> tuple[list[bytes], messages.ApplyResults]:
            self._check_current(context)
            results = self._machine.apply(operations, Position(operations[-1].index, cluster))
            if len(results) != len(operations):
                raise ValueError(f"apply returned {len(results)} results for {len(operations)} operations")
            # The replicator drops a result that is too long, which a byte beyond the limit shows.
            cut = [to_bytes(result)[: RESULT_BYTES_MAX + 1] for result in results]
            return cut, messages.ApplyResults(
                wake_at_micros=self._wake_at(version),
                last_output=self._last_output(version),
                differing_output_index=self._differing_output_index(),
            )

        return self._worker.call(apply, changes_state=True)

    def Snapshot(
        self, request: messages.StateMachineSnapshotRequest, context: grpc.ServicerContext
    ) -> Iterator[messages.StateMachineSnapshotResponse]:
        def copy() -> Generator[bytes]:
            snapshot = self._machine.snapshot()
            yield from [snapshot] if isinstance(snapshot, bytes | bytearray | str) else snapshot

        pieces = copy()
        try:
            with _errors_as_status(context):
                # With the first piece, because a generator runs nothing before that.
                index, piece = self._worker.call(lambda: (self._machine.position().applied_index, next(pieces, None)))
                yield messages.StateMachineSnapshotResponse(applied_index=index)
                while piece is not None:
                    data = to_bytes(piece)
                    for start in range(0, len(data), PIECE_BYTES_MAX):
                        yield messages.StateMachineSnapshotResponse(data=data[start : start + PIECE_BYTES_MAX])
                    piece = self._worker.call(lambda: next(pieces, None))
        finally:
            with contextlib.suppress(Aborted):
                self._worker.call(pieces.close)

    def Restore(
        self, request_iterator: Iterator[messages.RestoreRequest], context: grpc.ServicerContext
    ) -> messages.RestoreResponse:
        with _errors_as_status(context):
            header = next(request_iterator, messages.RestoreRequest()).header
            if not 0 < header.applied_index <= INDEX_MAX or header.cluster_id == 0:
                raise ProtocolError("the first message of Restore must be a header with an index and a cluster_id")
            self._replace_current(context)

            def restore() -> None:
                self._check_current(context)
                file = _SnapshotFile(request_iterator, header.size)
                position = Position(header.applied_index, header.cluster_id)
                self._machine.restore(io.BufferedReader(file, PIECE_BYTES_MAX), position)
                # The machine may have stopped reading before the end.
                rest = bytearray(PIECE_BYTES_MAX)
                while file.readinto(rest):
                    pass
                if (found := self._machine.position()) != position:
                    raise ValueError(f"after a restore to {position}, it is at {found}: store the position in restore")

            self._worker.call(restore)
        logger.info("restored a snapshot of operation %d", header.applied_index)
        return messages.RestoreResponse()

    def Query(
        self, request: messages.StateMachineQueryRequest, context: grpc.ServicerContext
    ) -> messages.StateMachineQueryResponse:
        def query() -> messages.StateMachineQueryResponse:
            result = to_bytes(self._machine.query(request.query))[: RESULT_BYTES_MAX + 1]
            index = self._machine.position().applied_index
            return messages.StateMachineQueryResponse(result=result, applied_index=index)

        with _errors_as_status(context):
            return self._worker.call(query)

    def Outputs(
        self, request: messages.StateMachineOutputsRequest, context: grpc.ServicerContext
    ) -> messages.StateMachineOutputsResponse:
        def outputs() -> messages.StateMachineOutputsResponse:
            response = messages.StateMachineOutputsResponse()
            total = 0
            for number in range(request.after + 1, request.after + 1 + OUTPUTS_MAX):
                if self._emitter is None or total >= OUTPUTS_BYTES:
                    break
                if (output := self._emitter.queued_output(number)) is None:
                    break
                output = sendable(output)
                cause = self._emitter.output_cause(number).encode(errors="backslashreplace").decode()
                response.outputs.add(subject=output.subject, data=output.data, headers=output.headers, cause=cause)
                total += size(output)
            return response

        with _errors_as_status(context):
            return self._worker.call(outputs)

    def _replace_current(self, context: grpc.ServicerContext) -> None:
        with self._current_lock:
            previous, self._current = self._current, context
        if previous is not None:
            # Ends its wait for the next message.
            previous.cancel()

    def _check_current(self, context: grpc.ServicerContext) -> None:
        if self._current is not context:
            raise Aborted("a newer Apply stream or a restore has replaced this call")


@contextlib.contextmanager
def _errors_as_status(context: grpc.ServicerContext) -> Iterator[None]:
    """Ends the call with the status code that the protocol has for an exception."""
    try:
        yield
    except Exception as error:
        _abort(context, error)


def _abort(context: grpc.ServicerContext, error: Exception) -> NoReturn:
    code = next((code for kind, code in CODES.items() if isinstance(error, kind)), None)
    if code is None:
        logger.error("a call of the state machine has failed", exc_info=error)
        context.abort(grpc.StatusCode.INTERNAL, one_line(f"{type(error).__name__}: {error}"))
    context.abort(code, one_line(str(error)))


def _operations(request: messages.ApplyRequest, applied: int) -> list[Operation]:
    if request.WhichOneof("message") != "operations":
        raise ProtocolError("only operations may follow the hello on Apply")
    operations = [to_operation(operation) for operation in request.operations.operations]
    for expected, operation in enumerate(operations, applied + 1):
        if operation.index != expected or expected > INDEX_MAX:
            raise ProtocolError(f"operation {operation.index} does not follow operation {expected - 1}")
    return operations


def _parts(results: Sequence[bytes]) -> Iterator[list[bytes]]:
    """Divides results among messages."""
    part: list[bytes] = []
    size = 0
    for result in results:
        if len(part) == RESULTS_MAX or size >= RESULTS_BYTES_MAX:
            yield part
            part = []
            size = 0
        part.append(result)
        size += len(result)
    yield part


class _SnapshotFile(io.RawIOBase):
    """The data of a restore. Reading fails unless they have exactly the announced size."""

    def __init__(self, requests: Iterator[messages.RestoreRequest], size: int) -> None:
        self._requests = requests
        self._missing = size
        self._piece = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._piece:
            request = next(self._requests, None)
            if request is None:
                if self._missing:
                    raise InvalidSnapshotError(f"the snapshot ended {self._missing} bytes before its announced size")
                return 0
            if request.WhichOneof("message") != "data" or len(request.data) > self._missing:
                raise InvalidSnapshotError("the snapshot is longer than announced, or has a message without data")
            self._piece = memoryview(request.data)
            self._missing -= len(self._piece)
        count = min(len(buffer), len(self._piece))
        buffer[:count] = self._piece[:count]
        self._piece = self._piece[count:]
        return count
