"""The helper for state in memory, and its timers."""

import io
import unittest
from collections import Counter
from typing import Any

import raftlog
from raftlog._in_memory import Adapter
from raftlog._outputs import Outputs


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
        if key == "emits":
            self.emit("fired", "a", {"type": "t"})

    def query(self, query: bytes) -> str:
        return ""


def apply(machine: Adapter, second: int, data: str) -> bytes:
    index = machine.position().applied_index + 1
    subject = "$tick" if data == "tick" else ""
    submitter = "state-machine" if data == "output" else ""
    operation = raftlog.Operation(index, 1, data.encode(), subject, {}, second * 1_000_000, submitter, False)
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
        machine = Adapter(Alarms(["old"]))
        other = Adapter(Alarms([]))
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

    def test_timer_of_a_schedule_that_fires_again_at_another_time_has_the_same_cause(self) -> None:
        for time in (1, 50):
            first = Adapter(Alarms([]))
            fired = raftlog.Operation(1, 1, b"set emits 1", "", {}, time, "", False, derived_id="a")
            first.apply([fired], raftlog.Position(1, 7))
            second = Adapter(Alarms([]))
            second.restore(io.BytesIO(first.snapshot()), first.position())
            apply(second, 99, "set other 1")
            self.assertEqual(second.output_cause(1), "emits@af63dc4c8601ec8c#0")

    def test_output_stays_in_state_and_snapshots_until_the_log_has_it(self) -> None:
        alarms = Alarms([])
        machine = Adapter(alarms)
        other = Adapter(Alarms([]))
        apply(machine, 1, "set emits 1")
        apply(machine, 2, "set emits 1")
        self.assertEqual(apply(machine, 3, "output"), b"")
        snapshot = machine.snapshot()
        outputs = b'{"appended":1,"queue":[{"subject":"fired","headers":{"type":"t"},"data":"YQ==","cause":"%b"}]}'
        outputs %= machine.output_cause(2).encode()
        self.assertRegex(machine.output_cause(2), r"^emits@\d+#0$")
        self.assertEqual(snapshot, b'{"state":["emits","emits"],"timers":[],"outputs":%b}' % outputs)
        for old, bad in [(b"YQ==", b"?"), (b'"appended":1', b'"appended":-1'), (b'"fired"', b"1"), (outputs, b"null")]:
            with self.assertRaises(raftlog.InvalidSnapshotError, msg=bad):
                other.restore(io.BytesIO(snapshot.replace(old, bad)), raftlog.Position(3, 7))
        other.restore(io.BytesIO(snapshot), raftlog.Position(3, 7))
        queued = [other.queued_output(number) for number in (1, 2, 3)]
        self.assertEqual((other.last_output(), queued), (2, [None, ("fired", b"a", {"type": "t"}), None]))
        apply(other, 4, "output")
        apply(other, 4, "output")
        self.assertEqual(other.last_output(), 3, "an output of another version has its number")
        with self.assertRaisesRegex(RuntimeError, "only in apply and fire"):
            alarms.emit("from", "a query")

    def test_emit_keeps_each_limit_to_the_byte(self) -> None:
        large = bytes(1 << 20)
        output = raftlog.Output
        for valid, invalid in [
            (output("ä" * 128, b"x"), output("ä" * 128 + "s", b"x")),
            (output("a$", b"x"), output("$a", b"x")),
            (output("\xa0", b"x"), output("\x9f", b"x")),
            (output("\ufffd", b"x"), output("\ud800", b"x")),
            (output("", b"x"), output("a", b"")),
            (output("", large), output("a", large)),
            (output("", b"x", {str(n): "" for n in range(16)}), output("", b"x", {str(n): "" for n in range(17)})),
            (output("", b"x", {"a": "v" * 4095}), output("", b"x", {"a": "v" * 4096})),
            (output("", b"x", {"a-1": ""}), output("", b"x", {"a\n": ""})),
            (output("", b"x", {"a": " "}), output("", b"x", {"a": "\n"})),
        ]:
            Outputs().emit(*valid)
            with self.assertRaisesRegex(raftlog.EmitError, "invalid"):
                Outputs().emit(*invalid)
        outputs = Outputs()
        for _ in range(64):
            outputs.emit("", large, None)
        with self.assertRaisesRegex(raftlog.EmitError, "64 MiB"):
            outputs.emit("", "x", None)
        outputs.remove(raftlog.Operation(1, 1, b"x", "", {}, 0, "state-machine", False))
        outputs.emit("", large, None)
        self.assertEqual(outputs.last(), 65)
