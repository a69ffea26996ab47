"""The times of schedules."""

import math
import unittest
from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import raftlog

OPERATION = raftlog.NewOperation(b"\xff", "orders/1")


class ScheduleTimeTests(unittest.TestCase):
    def test_times_keep_their_meaning(self) -> None:
        cases: list[tuple[dict[str, Any], bytes]] = [
            ({"after": 1.5}, b'{"after_micros":1500000}'),
            ({"after": timedelta(days=-1)}, b'{"after_micros":0}'),
            ({"at": datetime(1970, 1, 1, 2, 0, 0, 7, timezone(timedelta(hours=2)))}, b'{"at_micros":7}'),
        ]
        for time, line in cases:
            self.assertEqual(raftlog.scheduled(OPERATION, "n", **time).data, line + b"\n\xff")

    def test_unclear_times_are_rejected(self) -> None:
        cases: list[tuple[dict[str, Any], str]] = [
            ({}, "exactly one"),
            ({"after": 0, "at": datetime.now(UTC)}, "exactly one"),
            ({"at": datetime.fromisoformat("2031-05-01T09:00")}, "no offset"),
            ({"at": 1_900_000_000}, "must be a datetime"),
            ({"after": "30"}, "must be a timedelta"),
            ({"after": math.nan}, "finite"),
        ]
        for time, problem in cases:
            with self.assertRaisesRegex((TypeError, ValueError), problem):
                raftlog.scheduled(OPERATION, "n", **time)
