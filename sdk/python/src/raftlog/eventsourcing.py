"""A recorder for the Dynamic Consistency Boundaries of the library `eventsourcing`: install `raftlog[eventsourcing]`.

    PERSISTENCE_MODULE=raftlog.eventsourcing RAFTLOG_ADDRESSES=127.0.0.1:5001 python3 app.py

All events of a recorder have one subject. So it never meets those of other applications, or of the cluster itself.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from urllib.parse import quote, unquote

from eventsourcing.dcb.api import (
    DCBAppendCondition,
    DCBEvent,
    DCBQuery,
    DCBReadResponse,
    DCBRecorder,
    DCBSequencedEvent,
    DCBSubscription,
)
from eventsourcing.dcb.persistence import DCBInfrastructureFactory
from eventsourcing.persistence import (
    DataError,
    InfrastructureFactoryError,
    IntegrityError,
    OperationalError,
    ProgrammingError,
    TrackingRecorder,
)
from eventsourcing.utils import Environment, EnvType

from ._blocking_client import Client, Watch
from ._command import ATTEMPTS
from ._credentials import Credentials
from ._errors import ConditionFailedError, Error
from ._filters import ALTERNATIVES_MAX, Condition
from ._types import NewOperation, Operation

__all__ = ["Factory", "Recorder"]

_TYPE = "type:"
# What a tag cannot have, the sign of an escape, and the colon that would make a tag look like a type.
_ESCAPED = re.compile(r"[,\x00-\x1f\x7f-\x9f%]|(?<=^type):")
# The cluster sorts tags. If that changes them, this header has the place of each of the event's tags among the sorted.
_ORDER_HEADER = "tag-order"
# An operation needs data, so those of an event without any are a placeholder, which this header marks.
_EMPTY_HEADER = "empty-data"
_CREDENTIALS = ("ca_file", "cert_file", "key_file", "token_file", "server_name")


class Recorder(DCBRecorder):
    """Keeps events under `subject`. Their positions are their indexes, which may have gaps."""

    def __init__(self, client: Client, subject: str) -> None:
        if not subject or subject.startswith("$"):
            raise ValueError('a recorder needs a subject that does not begin with "$", such as "dcb/enrolment"')
        self.client = client
        self.subject = subject

    def read(
        self, query: DCBQuery | None = None, *, after: int | None = None, limit: int | None = None
    ) -> DCBReadResponse:
        """The `head` is the end of the log, or with a `limit` the last event that is returned."""
        selection = _Selection(query)
        with _library_errors():
            if limit is None:
                history = self.client.read(self.subject, tags=selection.tags, from_index=(after or 0) + 1)
                return _Response(selection.events(history.operations), history.searched_through or None)
            # The limit of a read would also count the operations that are no events.
            with self._watch(selection, after, follow=False) as watch:
                events = list(islice(selection.events(watch), limit))
            return _Response(iter(events), events[-1].position if events else None)

    def append(self, events: Sequence[DCBEvent], condition: DCBAppendCondition | None = None) -> int:
        """Returns the position of the last event. Raises `IntegrityError` if the condition fails."""
        if not events:
            raise ProgrammingError("cannot append: there is no event")
        with _library_errors():
            operations = [_to_operation(event, self.subject) for event in events]
            if condition is None:
                return self.client.append_all(operations).first_index + len(events) - 1
            return self._append_if(operations, condition) + len(events) - 1

    def subscribe(self, query: DCBQuery | None = None, *, after: int | None = None) -> _Subscription:
        """Iterates over the events after a position, and waits for new ones."""
        return _Subscription(self, query, after)

    def _append_if(self, operations: Sequence[NewOperation], condition: DCBAppendCondition) -> int:
        selection = _Selection(condition.fail_if_events_match)
        after = condition.after or 0
        for _ in range(ATTEMPTS):
            unchanged = Condition(subjects=self.subject, tags=selection.tags, unchanged_since=after)
            try:
                return self.client.append_all(operations, conditions=[unchanged]).first_index
            except ConditionFailedError as error:
                if not selection.is_widened:
                    raise IntegrityError(str(error)) from error
                new = self.client.read(self.subject, tags=selection.tags, from_index=after + 1)
                if match := next(filter(selection.matches, new.operations), None):
                    message = f"cannot append: event {match.index} matches the condition; nothing was appended"
                    raise IntegrityError(message) from error
                after = new.searched_through
        raise OperationalError(
            f"cannot append: other events keep overtaking a condition with more than {ALTERNATIVES_MAX} alternatives; "
            "nothing was appended, try again or use fewer"
        )

    def _watch(self, selection: _Selection, after: int | None, *, follow: bool) -> Watch:
        return self.client.watch(self.subject, tags=selection.tags, from_index=(after or 0) + 1, follow=follow)


class Factory(DCBInfrastructureFactory[TrackingRecorder]):
    """Connects an application to the cluster at `RAFTLOG_ADDRESSES`.

    `RAFTLOG_SUBJECT` is `dcb/` and the application's name in lower case by default. `RAFTLOG_CA_FILE` and so on are the
    fields of `Credentials`.
    """

    def __init__(self, env: Environment | EnvType | None) -> None:
        super().__init__(env)
        addresses = self.env.get("RAFTLOG_ADDRESSES")
        if not addresses:
            raise InfrastructureFactoryError("RAFTLOG_ADDRESSES is not set: give it a value such as 127.0.0.1:5001")
        given = {name: value for name in _CREDENTIALS if (value := self.env.get(f"RAFTLOG_{name.upper()}"))}
        self.client = Client(addresses, credentials=Credentials(**given) if given else None)

    def dcb_recorder(self) -> Recorder:
        return Recorder(self.client, self.env.get("RAFTLOG_SUBJECT") or f"dcb/{self.env.name.lower() or 'events'}")

    def close(self) -> None:
        self.client.close()


class _Selection:
    """A query as a filter of tags. One with too many alternatives gets a wider filter, and `matches` does the rest."""

    def __init__(self, query: DCBQuery | None) -> None:
        exact: set[frozenset[str]] = set()
        without_types: set[frozenset[str]] = set()
        for item in query.items if query else ():
            tags = frozenset(map(_escape, item.tags))
            typed = {tags | {_TYPE + _escape(name)} for name in item.types} or {tags}
            exact |= typed
            without_types |= {tags} if tags else typed
        # An alternative without tags matches every event, as does a query without items.
        self._alternatives = exact if all(exact) else set()
        self.is_widened = len(self._alternatives) > ALTERNATIVES_MAX
        sent = without_types if self.is_widened else self._alternatives
        self.tags = sent if 0 < len(sent) <= ALTERNATIVES_MAX else None

    def matches(self, operation: Operation) -> bool:
        """For an operation that the filter has selected."""
        return not self.is_widened or any(map(set(operation.tags).issuperset, self._alternatives))

    def events(self, operations: Iterable[Operation]) -> Iterator[DCBSequencedEvent]:
        return filter(None, map(_to_event, filter(self.matches, operations)))


class _Response(DCBReadResponse):
    def __init__(self, events: Iterator[DCBSequencedEvent], head: int | None) -> None:
        self._events = events
        self._head = head

    @property
    def head(self) -> int | None:
        return self._head

    def __next__(self) -> DCBSequencedEvent:
        return next(self._events)


class _Subscription(DCBSubscription[Recorder]):
    def __init__(self, recorder: Recorder, query: DCBQuery | None, after: int | None) -> None:
        super().__init__(recorder, query, after)
        selection = _Selection(query)
        with _library_errors():
            self._watch = recorder._watch(selection, after, follow=True)
        self._events = selection.events(self._watch)

    def __next__(self) -> DCBSequencedEvent:
        with _library_errors():
            return next(self._events)

    def stop(self) -> None:
        super().stop()
        self._watch.close()


@contextlib.contextmanager
def _library_errors() -> Iterator[None]:
    try:
        yield
    except Error as error:
        kind = DataError if error.reason in ("INVALID_OPERATION", "INVALID_REQUEST") else OperationalError
        raise kind(str(error)) from error
    except ValueError as error:
        raise DataError(str(error)) from error


def _escape(text: str) -> str:
    return _ESCAPED.sub(lambda match: quote(match[0]), text)


def _to_operation(event: DCBEvent, subject: str) -> NewOperation:
    tags = [_escape(tag) for tag in event.tags]
    stored = sorted(set(tags))
    headers = {} if event.data else {_EMPTY_HEADER: "true"}
    if tags != stored:
        headers[_ORDER_HEADER] = ",".join(str(stored.index(tag)) for tag in tags)
    return NewOperation(event.data or b"-", subject, headers, [_TYPE + _escape(event.type), *stored])


def _to_event(operation: Operation) -> DCBSequencedEvent | None:
    """None for a tombstone, and for an operation that does not have exactly one type."""
    tags = [unquote(tag) for tag in operation.tags if not tag.startswith(_TYPE)]
    types = [unquote(tag.removeprefix(_TYPE)) for tag in operation.tags if tag.startswith(_TYPE)]
    if operation.erased or len(types) != 1:
        return None
    by_place = {str(place): tag for place, tag in enumerate(tags)}
    order = operation.headers.get(_ORDER_HEADER, "").split(",")
    if set(order) == by_place.keys():
        tags = [by_place[place] for place in order]
    data = b"" if _EMPTY_HEADER in operation.headers else operation.data
    return DCBSequencedEvent(DCBEvent(types[0], data, tags), operation.index)
