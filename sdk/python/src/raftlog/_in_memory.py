"""State machines whose state is in memory."""

from __future__ import annotations

import json
import logging
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import Any, BinaryIO

from ._dropped import dropped_fields, unaccepted
from ._filters import Tags
from ._machine import EmittingStateMachine, InvalidSnapshotError, Output, Position
from ._outputs import Outputs
from ._timers import DEADLINE_MAX, Timers
from ._types import Operation, to_bytes

logger = logging.getLogger("raftlog")


class InMemory[State](ABC):
    """A state machine that needs only `apply` and `query`. Timers, outputs, snapshots and position are kept for it.

    Keep all state in `self.state`, as JSON can express it: dicts with text keys, lists, text, numbers, booleans and
    None. For other types, override `to_json` and `from_json`. After a start, the cluster rebuilds the state.
    """

    state: State
    results_may_differ: bool = False
    """Equal states may give different results. Otherwise `raftctl verify` reports these as diverged."""
    accept_dropped: Collection[str] = ()
    """The keys, at any depth, whose stored values `from_json` drops on purpose, or `*`. Others are reported."""
    # Present while operations are applied.
    _raftlog_outputs: Outputs | None = None

    def __init__(self, state: State) -> None:
        """`state` is the state before the first operation, and the same on every member."""
        self.state = state

    @abstractmethod
    def apply(self, operation: Operation, timers: Timers) -> bytes | str:
        """Changes the state, and returns the result. It must be deterministic.

        Reject an invalid operation by its result. An exception ends `serve`, on every member and after every start.
        """

    @abstractmethod
    def query(self, query: bytes) -> bytes | str:
        """Answers with up to 64 KiB, and changes nothing. May raise `InvalidQueryError` or `NotFoundError`."""

    def fire(self, key: str, timers: Timers) -> None:
        """Handles a timer that is due, before the first operation at or after its deadline is applied."""
        raise NotImplementedError(f"{type(self).__name__} sets timers, so it needs the method fire(key, timers)")

    def emit(self, subject: str, data: bytes | str, headers: Mapping[str, str] | None = None, tags: Tags = ()) -> None:
        """Emits an operation from `apply` or `fire`. The leader appends it exactly once, after all earlier outputs.

        Consumers deliver it, and it never comes back to `apply`. Raises `EmitError`, alike on every member, if it is
        invalid or the outputs that wait would exceed 64 MiB. Catch that: like any exception, it would end `serve`.
        """
        if self._raftlog_outputs is None:
            raise RuntimeError("emit works only in apply and fire, while serve calls them")
        self._raftlog_outputs.emit(subject, data, headers, tags)

    def to_json(self, state: State) -> Any:
        """Converts the state for a snapshot."""
        return state

    def from_json(self, value: Any) -> State:
        """The reverse of `to_json`."""
        state: State = value
        return state


class Adapter(EmittingStateMachine):
    """Adds the rest of a state machine to an `InMemory`."""

    def __init__(self, machine: InMemory[Any]) -> None:
        self._machine = machine
        self._position = Position()
        self._timers = Timers()
        self._outputs = Outputs()
        self.dropped_fields: list[str] = []
        self.results_may_differ = machine.results_may_differ
        # Fails at the start, and not at the first snapshot.
        self.snapshot()

    def position(self) -> Position:
        return self._position

    def wake_at_micros(self) -> int | None:
        return self._timers._earliest()

    def last_output(self) -> int:
        return self._outputs.last()

    def differing_output_index(self) -> int:
        return self._outputs.differing_index

    def queued_output(self, number: int) -> Output | None:
        return self._outputs.get(number)

    def output_cause(self, number: int) -> str:
        return self._outputs.cause_of(number)

    def apply(self, operations: Sequence[Operation], position: Position) -> list[bytes]:
        machine = self._machine
        timers = self._timers
        results = []
        machine._raftlog_outputs = self._outputs
        for operation in operations:
            try:
                while (key := timers._next_due(operation.time_micros)) is not None:
                    self._outputs.begin_cause(timers._recurring_cause)
                    machine.fire(key, timers)
                timers._recurring_cause = operation.derived_id
                self._outputs.begin_cause(operation.id)
                if operation.is_output:
                    self._outputs.remove(operation)
                    results.append(b"")
                else:
                    results.append(b"" if operation.is_tick else to_bytes(machine.apply(operation, timers)))
            except Exception as error:
                # Also for an ApplyError: the state may be half changed.
                raise RuntimeError(f"operation {operation.index} raised {error!r}") from error
        machine._raftlog_outputs = None
        self._position = position
        return results

    def query(self, query: bytes) -> bytes | str:
        return self._machine.query(query)

    def snapshot(self) -> bytes:
        state = self._machine.to_json(self._machine.state)
        _check_json(state)
        timers = self._timers._to_json()
        outputs = {"outputs": self._outputs.to_json()} if self._outputs.last() else {}
        # This keeps a loss known after the next restore.
        dropped = {"dropped": self.dropped_fields} if self.dropped_fields else {}
        # Keys are not sorted, because a program can see the order of a dict.
        return json.dumps({"state": state, "timers": timers, **outputs, **dropped}, separators=(",", ":")).encode()

    def restore(self, snapshot: BinaryIO, position: Position) -> None:
        try:
            data = snapshot.read()
            content = json.loads(data)
            deadlines = {timer["key"]: timer["at_micros"] for timer in content["timers"]}
            if not all(
                type(key) is str and type(at) is int and 0 < at <= DEADLINE_MAX for key, at in deadlines.items()
            ):
                raise ValueError("a timer is invalid")
            origins = {timer["key"]: str(timer["origin"]) for timer in content["timers"] if "origin" in timer}
            outputs = Outputs.from_json(content["outputs"]) if "outputs" in content else Outputs()
            state = self._machine.from_json(content["state"])
            lost = [*content.get("dropped", []), *self._dropped_by(state, data)]
            dropped = unaccepted(lost, self._machine.accept_dropped)
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            raise InvalidSnapshotError(f"the snapshot is not of this state machine: {error!r}") from error
        self._machine.state = state
        self._timers = Timers(deadlines, origins)
        self._position = position
        self._outputs = outputs
        self.dropped_fields = dropped
        if dropped:
            logger.warning(
                "the state has dropped stored values of %s: read them in from_json, or list them in accept_dropped",
                ", ".join(dropped),
            )

    def _dropped_by(self, state: object, snapshot: bytes) -> list[str]:
        kind = type(self._machine)
        if kind.from_json is InMemory.from_json and kind.to_json is InMemory.to_json:
            return []
        try:
            # The snapshot is decoded again, because from_json may have changed its argument.
            return list(dropped_fields(json.loads(snapshot)["state"], self._machine.to_json(state)))
        except Exception:
            logger.exception("the restored state cannot be compared with its snapshot: correct to_json")
            return []


def _check_json(state: object) -> None:
    """Raises an error unless JSON gives the same value back. Otherwise a restored member would diverge."""
    advice = "change the state, or override to_json and from_json"
    unchecked = [state]
    containers = set()
    while unchecked:
        value = unchecked.pop()
        if type(value) in (str, int, float, bool, type(None)):
            continue
        if id(value) in containers:
            raise TypeError(
                f"the state has the same {type(value).__name__} in two places, which JSON would copy: {advice}"
            )
        containers.add(id(value))
        if type(value) is list:
            unchecked.extend(value)
        elif type(value) is not dict:
            raise TypeError(f"the state has a {type(value).__name__}, which JSON would not restore: {advice}")
        elif all(type(key) is str for key in value):
            unchecked.extend(value.values())
        else:
            raise TypeError(f"the state has a dict with a key that is not str, which JSON would not restore: {advice}")
