"""The state of a command between its reads and appends, which each client makes with its own methods."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TypedDict

from . import _schedules
from ._append import REJECTED_ATTEMPT_MIN
from ._clock import monotonic
from ._errors import (
    ConditionFailedError,
    ConditionTooOldError,
    Error,
    ExpiredError,
    NotAppendedInTimeError,
    TimedOutError,
)
from ._filters import Condition, Filter, TagFilter, Texts
from ._retry import JITTER
from ._types import Appended, History, NewOperation, Operation

ATTEMPTS = 64
FIRST_DELAY = 0.002
DELAY_MAX = 0.25
# With a short timeout, a further attempt needs only this part of it.
RESERVE_DIVISOR = 4

Decision = Iterable[NewOperation] | None


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The last decision of a command."""

    seen: Sequence[Operation]
    """The operations that the function got."""
    operations: Sequence[NewOperation]
    """Those that were appended. Empty if the function returned none."""
    appended: Appended | None
    """None if nothing was appended."""


class _Selection(TypedDict):
    subjects: Texts
    prefixes: Texts
    tags: TagFilter


class _Read(_Selection):
    from_index: int
    expired_through: int | None
    expiry_checksum: int
    timeout: float


class Command:
    """What a command has read, and whether it tries again."""

    def __init__(self, subjects: Texts, prefixes: Texts, tags: TagFilter, attempts: int, timeout: float) -> None:
        selected = Filter.of(subjects, prefixes, tags)
        if not any(selected):
            raise ValueError("a command needs subjects, prefixes or tags: for the whole log, use Condition(all=True)")
        if attempts < 1:
            raise ValueError("attempts must be at least 1")
        self._selection = _Selection(
            subjects=selected.subjects or None,
            prefixes=selected.prefixes or None,
            tags=[alternative.split(",") for alternative in selected.alternatives] or None,
        )
        self._subject = subjects if isinstance(subjects, str) and not selected.prefixes else ""
        self._attempts_left = attempts
        self._deadline = monotonic() + timeout
        # An append at the last moment would likely turn "not appended" into "unknown".
        self._reserve = min(REJECTED_ATTEMPT_MIN, timeout / RESERVE_DIVISOR)
        self._delay = FIRST_DELAY
        self._conflict: Error | None = None
        self._history = History((), 0)

    def remaining(self) -> float:
        return self._deadline - monotonic()

    def next_read(self) -> _Read:
        """The arguments of the read of what is new."""
        known = self._history
        return _Read(
            **self._selection,
            from_index=known.searched_through + 1,
            expired_through=known.expired_through if known.searched_through else None,
            expiry_checksum=known.expiry_checksum,
            timeout=self.remaining(),
        )

    def add(self, new: History) -> Sequence[Operation]:
        """Takes the result of that read, and returns all operations so far."""
        self._history = dataclasses.replace(new, operations=(*self._history.operations, *new.operations))
        return self._history.operations

    def complete(self, decision: Decision) -> list[NewOperation]:
        """The operations to append, with the subject of the command if they lack one."""
        return [_with_subject(it, self._subject) if self._subject else it for it in decision or ()]

    def conditions(self) -> list[Condition]:
        return [Condition(**self._selection, unchanged_since=self._history.searched_through)]

    def result(self, operations: Sequence[NewOperation], appended: Appended | None) -> CommandResult:
        return CommandResult(self._history.operations, operations, appended)

    def delay_after(self, error: Error) -> float:
        """The seconds until the next attempt. Raises the final error if there is none."""
        if isinstance(error, ConditionTooOldError | ExpiredError):
            self._history = History((), 0)
        elif self._conflict and isinstance(error, TimedOutError | NotAppendedInTimeError):
            raise self._conflict from error
        elif not isinstance(error, ConditionFailedError):
            raise error
        self._conflict = error
        self._attempts_left -= 1
        delay = JITTER.uniform(0, self._delay)
        self._delay = min(2 * self._delay, DELAY_MAX)
        if not self._attempts_left or delay + self._reserve >= self.remaining():
            raise error
        return delay


def _with_subject(operation: NewOperation, subject: str) -> NewOperation:
    schedule, _, name = operation.subject.rpartition("#")
    if schedule == _schedules.PREFIX:
        return dataclasses.replace(operation, subject=_schedules.subject_of(subject, name))
    return operation if operation.subject else dataclasses.replace(operation, subject=subject)
