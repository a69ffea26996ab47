"""The operations that set and cancel schedules, and the list of pending ones."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from . import _subjects
from ._cluster import Cluster
from ._types import Appended, Duration, NewOperation, to_bytes, to_micros, to_time
from .v1.operation_log_pb2 import SCHEDULE_LISTING_BY_PREFIX, SCHEDULE_LISTING_BY_SUBJECT, ListSubjectsRequest

PREFIX = "$schedule/"
MICROSECOND = timedelta(microseconds=1)


@dataclass(frozen=True, slots=True)
class PendingSchedule:
    """A schedule that has neither fired nor been cancelled."""

    subject: str
    name: str
    due_time: datetime
    """In UTC."""
    index: int
    """The operation that has set it."""


@dataclass(frozen=True, slots=True)
class SchedulePage:
    """A part of the list of pending schedules. It may be short or empty although more follow."""

    schedules: Sequence[PendingSchedule]
    next: str | None
    """The value of `after` for the next page; None at the end of the list."""
    searched_through: int
    """The page shows the log up to this index: the value of `to_index` for the next page."""


def scheduled(
    operation: NewOperation, name: str, *, after: Duration | None = None, at: datetime | None = None
) -> NewOperation:
    """An operation for `append_all` that does what `set_schedule` does, atomically with other operations."""
    if after is not None and at is None:
        time = b'{"after_micros":%d}\n' % _after_micros(after)
    elif at is not None and after is None:
        time = b'{"at_micros":%d}\n' % _at_micros(at)
    else:
        raise ValueError("a schedule needs exactly one of after and at")
    return replace(operation, data=time + to_bytes(operation.data), subject=subject_of(operation.subject, name))


def schedule_cancellation(subject: str, name: str) -> NewOperation:
    """An operation for `append_all` that does what `cancel_schedule` does, atomically with other operations."""
    return NewOperation(b'{"cancel":true}', subject_of(subject, name))


def pending(subject: str, name: str, appended: Appended) -> PendingSchedule:
    """The schedule that an append of one `scheduled` operation has set."""
    return PendingSchedule(subject, name, to_time(appended.due_time_micros), appended.first_index)


def subject_of(subject: str, name: str) -> str:
    """The cluster checks the name. A `#` would select another subject, so it becomes another invalid character."""
    if not isinstance(subject, str) or not isinstance(name, str):
        raise TypeError("the subject and the name of a schedule must be str")
    return f"{PREFIX}{subject}#{name.replace('#', '?')}"


def _after_micros(after: Duration) -> int:
    if not isinstance(after, timedelta | int | float):
        raise TypeError(f"after must be a timedelta or a number of seconds, not {type(after).__name__}")
    if not isinstance(after, timedelta):
        if not math.isfinite(after):
            raise ValueError("after must be finite")
        after = timedelta(seconds=after)
    return max(after // MICROSECOND, 0)


def _at_micros(at: datetime) -> int:
    if not isinstance(at, datetime):
        raise TypeError(f"at must be a datetime, not {type(at).__name__}")
    if at.utcoffset() is None:
        raise ValueError("at has no offset from UTC: give it a tzinfo, such as timezone.utc or a ZoneInfo")
    return to_micros(at)


def list_request(
    subject: str | None, prefix: str, after: str, limit: int, from_index: int, to_index: int | None
) -> ListSubjectsRequest:
    if subject is not None and prefix:
        raise ValueError("give a subject or a prefix, not both")
    request = _subjects.prepare(subject or prefix, after, limit, from_index, to_index, with_operations=False)
    request.schedules = SCHEDULE_LISTING_BY_PREFIX if subject is None else SCHEDULE_LISTING_BY_SUBJECT
    return request


async def page(cluster: Cluster, request: ListSubjectsRequest, timeout: float) -> SchedulePage:
    response = await _subjects.fetch(cluster, request, timeout)
    listed = [PendingSchedule(it.subject, it.name, to_time(it.due_time_micros), it.index) for it in response.schedules]
    return SchedulePage(listed, response.next or None, response.searched_through)
