"""The interface of a state machine that stores its state itself."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, BinaryIO, NamedTuple, Self

from ._filters import Tags, sorted_tags
from ._types import Operation


class Position(NamedTuple):
    """The last operation that a state includes, and its cluster. Both are 0 for an empty state."""

    applied_index: int = 0
    cluster_id: int = 0
    """An unsigned 64-bit number, which may not fit into the integers of a database."""


class _OutputFields(NamedTuple):
    subject: str
    data: bytes
    headers: Mapping[str, str] | None = None


class Output(_OutputFields):
    """An operation that a state machine emits. It has the limits of a client's operation.

    Programs unpack it as a tuple of three, so its tags are an attribute beside those.
    """

    tags: tuple[str, ...] = ()
    """In byte order."""

    def __new__(cls, subject: str, data: bytes, headers: Mapping[str, str] | None = None, tags: Tags = ()) -> Self:
        output = super().__new__(cls, subject, data, headers)
        if tags != ():
            output.tags = sorted_tags(tags)
        return output

    def __eq__(self, other: object) -> bool:
        return super().__eq__(other) is True and self.tags == getattr(other, "tags", ())

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = _OutputFields.__hash__

    def __repr__(self) -> str:
        return f"Output{(*self, self.tags)!r}"

    def _replace(self, **changes: Any) -> Self:
        return type(self)(**{**self._asdict(), "tags": self.tags, **changes})

    __replace__ = _replace


class EmitError(ValueError):
    """An output is invalid, or the outputs that wait would exceed 64 MiB. Every member gets the same error."""


class ApplyError(Exception):
    """This replica cannot apply a batch now, for example because its disk is full, and has applied none of it."""


class InvalidQueryError(Exception):
    """The state machine does not know this query."""


class NotFoundError(Exception):
    """The item that the query asks for does not exist."""


class InvalidSnapshotError(Exception):
    """The data of a restore are not a complete snapshot."""


class StateMachine(ABC):
    """A state machine that keeps its state and position itself, as in a database. `InMemory` needs less code.

    All methods run on the thread that has called `serve`, one at a time, so they may block and need no locks.
    """

    results_may_differ: bool = False
    """Equal states may give different results. Otherwise `raftctl verify` reports these as diverged."""

    @abstractmethod
    def position(self) -> Position:
        """The position that was last stored with the state."""

    @abstractmethod
    def apply(self, operations: Sequence[Operation], position: Position) -> Sequence[bytes | str]:
        """Applies the operations, stores `position` in the same transaction, and returns a result for each.

        It must be deterministic. Reject an invalid operation by its result. Ticks (`Operation.is_tick`) have an empty
        result. After an `ApplyError`, the operations come again. Any other exception ends `serve`.
        """

    @abstractmethod
    def query(self, query: bytes) -> bytes | str:
        """Answers with up to 64 KiB, and changes nothing. May raise `InvalidQueryError` or `NotFoundError`."""

    @abstractmethod
    def snapshot(self) -> bytes | Iterable[bytes]:
        """The whole state, at once or in pieces.

        Further operations are applied after the first piece: by then, copy the state or begin a read transaction.
        """

    @abstractmethod
    def restore(self, snapshot: BinaryIO, position: Position) -> None:
        """Replaces the whole state and stores `position`, in one transaction. After an exception, the old state stays.

        Read the snapshot to its end before you commit: that raises `InvalidSnapshotError` if it is incomplete.
        """

    def wake_at_micros(self) -> int | None:
        """The earliest deadline in the state, as Unix time in microseconds. Then the cluster appends a tick.

        Before `apply` applies any operation, it has to fire the deadlines up to the `time_micros` of that operation.
        """
        return None


class EmittingStateMachine(StateMachine):
    """A `StateMachine` with outputs, which the leader appends exactly once and in order.

    Keep them in a queue in the state, snapshots included, and number them from 1. For an operation with `is_output`,
    `apply` fires the deadlines that are due, removes the head of the queue, and does nothing else. If the queue is
    empty, that uses up the next number. Other state machines are never given such an operation.
    """

    @abstractmethod
    def last_output(self) -> int:
        """The number of the newest output, also if that has left the queue; 0 before the first."""

    @abstractmethod
    def queued_output(self, number: int) -> Output | None:
        """The output with this number, if it is in the queue."""

    def output_cause(self, number: int) -> str:
        """What has caused that output, such as `operation.id` or the key and deadline of a timer, and a count.

        No other output with the same content may have this cause. With it, the output keeps its ID if a restored
        cluster appends it again.
        """
        return ""

    def differing_output_index(self) -> int:
        """The first operation with `is_output` that was not the head of the queue, or 0. The cluster reports it."""
        return 0
