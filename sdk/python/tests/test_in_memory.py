"""The helper for state in memory, and its timers."""

import io
import unittest
from collections import Counter
from typing import Any

import raftlog
from raftlog._in_memory import Adapter


class Alarms(raftlog.InMemory[list[str]]):
    """`set KEY SECONDS` and `cancel KEY`. The result lists the timers that have fired."""

    def apply(self, operation: raftlog.Operation, timers: raftlog.Timers) -> str:
        match operation.data.decode().split():
            case ["set", key, seconds]:
                timers.set(key, float(seconds))
            case ["cancel", key]:
                timers.cancel(key)
            case ["raise"]:
                raise raftlog.ApplyError("full")
        return " ".join(self.state)

    def fire(self, key: str, timers: raftlog.Timers) -> None:
        self.state.append(key)
        if key == "again":
            timers.set(key, -1)

    def query(self, query: bytes) -> str:
        return ""


def apply(machine: Adapter, second: int, data: str) -> bytes:
    index = machine.position().applied_index + 1
    subject = "$tick" if data == "tick" else ""
    operation = raftlog.Operation(index, 1, data.encode(), subject, {}, second * 1_000_000, "", False)
    return machine.apply([operation], raftlog.Position(index, 7))[0]


class InMemoryTests(unittest.TestCase):
    def test_timers_fire_by_deadline_and_key_before_the_operation(self) -> None:
        machine = Adapter(Alarms([]))
        self.assertIsNone(machine.wake_at_micros())
        for data in ["set b 2", "set a 2", "set c 1", "set d 1", "cancel d", "cancel x", "set e 1", "set e 9"]:
            self.assertEqual(apply(machine, 10, data), b"")
        self.assertEqual(machine.wake_at_micros(), 11_000_000)
        self.assertEqual(apply(machine, 12, "look"), b"c a b")
        self.assertEqual(apply(machine, 19, "tick"), b"")
        self.assertEqual((machine.wake_at_micros(), apply(machine, 19, "look")), (None, b"c a b e"))

    def test_timer_that_sets_itself_again_fires_once_for_each_time(self) -> None:
        machine = Adapter(Alarms([]))
        apply(machine, 1, "set again 0")
        self.assertEqual([apply(machine, second, "look") for second in (1, 2, 2)], [b"", b"again", b"again"])
        self.assertEqual(machine.wake_at_micros(), 2_000_001)

    def test_replaced_timers_do_not_pile_up(self) -> None:
        machine = Adapter(Alarms([]))
        for seconds in range(1_000, 0, -1):
            apply(machine, 1, f"set a {seconds}")
        self.assertLess(len(machine._timers._heap), 100)
        self.assertEqual(apply(machine, 5_000, "look"), b"a")

    def test_restore_replaces_state_and_timers_or_nothing(self) -> None:
        machine, other = Adapter(Alarms(["old"])), Adapter(Alarms([]))
        apply(machine, 1, "set a 2")
        apply(other, 1, "set b 1")
        snapshot = machine.snapshot()
        self.assertEqual(snapshot, b'{"state":["old"],"timers":[{"key":"a","at_micros":3000000}]}')
        for bad in [b"", b"\xff", b"[]", snapshot[:-1], b'{"timers":[]}', snapshot.replace(b"3000000", b'"3"')]:
            with self.assertRaises(raftlog.InvalidSnapshotError, msg=bad):
                other.restore(io.BytesIO(bad), raftlog.Position(9, 9))
            self.assertEqual((other.position(), other.wake_at_micros()), ((1, 7), 2_000_000))
        other.restore(io.BytesIO(snapshot), raftlog.Position(9, 9))
        self.assertEqual((other.position(), apply(other, 3, "look")), ((9, 9), b"old a"))

    def test_restore_keeps_the_order_of_a_dict(self) -> None:
        state: Any = {"b": 1, "a": 2}
        other = Alarms([])
        Adapter(other).restore(io.BytesIO(Adapter(Alarms(state)).snapshot()), raftlog.Position(1, 1))
        self.assertEqual(list(other.state), ["b", "a"])

    def test_state_that_json_would_change_is_refused(self) -> None:
        shared: list[str] = []
        states: list[Any] = [{1: "a"}, [(1, 2)], {"a": {1}}, Counter(), [shared, shared], [b"a"]]
        for state in states:
            with self.assertRaisesRegex(TypeError, "to_json", msg=state):
                Adapter(Alarms(state))

    def test_no_exception_lets_an_operation_be_applied_again(self) -> None:
        with self.assertRaisesRegex(RuntimeError, "operation 1 raised"):
            apply(Adapter(Alarms([])), 1, "raise")
