"""A state in memory meets the snapshots and outputs of another version."""

import io
import json
import os
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import raftlog
from raftlog._dropped import ACCEPT_VARIABLE, dropped_fields, unaccepted
from raftlog._in_memory import Adapter
from raftlog._outputs import SEARCHED_MAX, Outputs

CASES = json.loads((Path(__file__).parents[2] / "upgrades.json").read_text())


class Funds(raftlog.InMemory[dict[str, int]]):
    def apply(self, operation: raftlog.Operation, timers: raftlog.Timers) -> str:
        return ""

    def query(self, query: bytes) -> str:
        return ""

    def from_json(self, value: Any) -> dict[str, int]:
        value.pop("owner", None)
        return {"funds": value.get("funds", 0)}


class AcceptingFunds(Funds):
    accept_dropped = ("balance",)


def restored(machine: Funds, snapshot: bytes) -> Adapter:
    adapter = Adapter(machine)
    adapter.restore(io.BytesIO(snapshot), raftlog.Position(1, 1))
    return adapter


class UpgradeTests(unittest.TestCase):
    def test_only_lost_values_count_as_dropped(self) -> None:
        for case in CASES["restores"]:
            found = unaccepted(dropped_fields(case["stored"], case["restored"]), ())
            self.assertEqual(found, case["dropped"], case["name"])

    def test_output_of_the_log_removes_its_counterpart(self) -> None:
        for case in CASES["outputs"]:
            outputs = Outputs()
            for text in case["emitted"]:
                subject, data = text.split("=")
                outputs.emit(subject, data, None)
            for index, text in enumerate(case["logged"], 1):
                subject, data = text.split("=")
                outputs.remove(raftlog.Operation(index, 1, data.encode(), subject, {}, 0, "state-machine", False))
            left = [f"{output.subject}={output.data.decode()}" for output in outputs._queue]
            self.assertEqual((left, outputs.differing_index), (case["left"], case["differing"]), case["name"])

    def test_only_later_outputs_than_the_accepted_are_reported(self) -> None:
        outputs = Outputs()
        with mock.patch.dict(os.environ, STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH="1"):
            for index in (1, 2):
                outputs.remove(raftlog.Operation(index, 1, b"x", "", {}, 0, "state-machine", False))
        self.assertEqual(outputs.differing_index, 2)

    def test_dropped_value_is_reported_until_it_is_accepted(self) -> None:
        first = restored(Funds({}), b'{"state":{"balance":1000,"owner":"ann"},"timers":[]}')
        self.assertEqual(first.dropped_fields, ["balance", "owner"])
        later = first.snapshot()
        self.assertEqual(restored(Funds({}), later).dropped_fields, ["balance", "owner"])
        self.assertEqual(restored(AcceptingFunds({}), later).dropped_fields, ["owner"])
        with mock.patch.dict(os.environ, {ACCEPT_VARIABLE: "owner, balance"}):
            self.assertEqual(restored(Funds({}), later).snapshot(), b'{"state":{"funds":0},"timers":[]}')

    def test_passed_outputs_survive_a_snapshot(self) -> None:
        outputs = Outputs()
        for index in range(1, SEARCHED_MAX + 2):
            outputs.emit("added", "x", None)
            outputs.emit("old", "x", None)
            outputs.remove(raftlog.Operation(index, 1, b"x", "old", {}, 0, "state-machine", False))
            outputs = Outputs.from_json(outputs.to_json())
        saved = outputs.to_json()
        self.assertEqual({output["subject"] for output in saved["queue"]}, {"added"})
        self.assertEqual((saved["passed"], saved["differing_index"]), (SEARCHED_MAX + 1, 1))
        self.assertEqual(Outputs.from_json({**saved, "passed": 0}).differing_index, 0)
        self.assertRaises(ValueError, Outputs.from_json, {**saved, "passed": -1})
        with mock.patch.dict(os.environ, STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH="1"):
            self.assertEqual(Outputs.from_json(saved).differing_index, 0)
