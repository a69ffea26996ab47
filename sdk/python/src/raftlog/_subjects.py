"""A page of the list of subjects, from any member that keeps enough of the log."""

from __future__ import annotations

from ._clock import monotonic
from ._cluster import Cluster
from ._loop import sleep
from ._reader import SILENCE_DIVISOR, Search
from ._retry import Failure
from ._types import ListedSubject, SubjectPage, to_operation
from .v1.operation_log_pb2 import ListSubjectsRequest, ListSubjectsResponse


def prepare(
    prefix: str, after: str, limit: int, from_index: int, to_index: int | None, with_operations: bool
) -> ListSubjectsRequest:
    if limit < 1:
        raise ValueError("limit must be at least 1")
    return ListSubjectsRequest(
        prefix=prefix,
        after=after,
        limit=limit,
        from_index=from_index,
        to_index=to_index or 0,
        with_operations=with_operations,
    )


async def page(cluster: Cluster, request: ListSubjectsRequest, timeout: float) -> SubjectPage:
    return _to_page(await fetch(cluster, request, timeout))


async def fetch(cluster: Cluster, request: ListSubjectsRequest, timeout: float) -> ListSubjectsResponse:
    search = Search(cluster, timeout)
    while True:
        try:
            connection = await cluster.connect(search.deadline - monotonic())
            # If this member hangs, there is time left for another.
            limit = min(search.deadline - monotonic(), timeout / SILENCE_DIVISOR)
            return await cluster.call(connection, "ListSubjects", request, ListSubjectsResponse, limit, "OperationLog")
        except Failure as failure:
            await sleep(cluster.loop, search.delay_after(failure))


def _to_page(answer: ListSubjectsResponse) -> SubjectPage:
    subjects = [
        ListedSubject(
            listed.subject,
            listed.index,
            listed.time_micros,
            to_operation(listed.operation) if listed.HasField("operation") else None,
        )
        for listed in answer.subjects
    ]
    return SubjectPage(subjects, answer.next or None, answer.searched_through)
