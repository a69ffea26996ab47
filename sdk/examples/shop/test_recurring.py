"""Runs the recipe for recurring jobs. It needs cronsim, and raftctl in RAFTCTL or on the PATH."""

import unittest
from datetime import UTC, datetime, timedelta

import recurring
from events import event

import raftlog
from raftlog.testing import DevServer

ZONE = "Europe/Berlin"
# Only a test that fails waits for so many seconds.
PATIENCE = 120


class DaylightSavingTests(unittest.TestCase):
    def test_a_nightly_job_runs_once_in_the_nights_of_both_changes(self) -> None:
        for fired, expected in [
            ("2031-03-29T02:30:00.100+01:00", "2031-03-30T03:00:00+02:00"),
            ("2031-03-30T03:00:00.100+02:00", "2031-03-31T02:30:00+02:00"),
            ("2031-10-25T02:30:00.100+02:00", "2031-10-26T02:30:00+02:00"),
            ("2031-10-26T02:30:00.000+02:00", "2031-10-27T02:30:00+01:00"),
            # It has fired late, when the clock showed an earlier time again.
            ("2031-10-26T02:10:00.000+01:00", "2031-10-27T02:30:00+01:00"),
        ]:
            due = recurring.next_time(datetime.fromisoformat(fired), "30 2 * * *", ZONE)
            self.assertEqual(due.isoformat(), expected)


class SeriesTests(unittest.TestCase):
    def test_a_repeated_delivery_sets_nothing_and_a_cancellation_holds(self) -> None:
        subject = "recurring/report"
        distant = datetime.now(UTC) + timedelta(days=180)
        yearly = f"0 12 1 {distant.month} *"
        runs: list[raftlog.Delivery] = []
        with DevServer() as server, raftlog.Client(f"http://{server.address}", timeout=PATIENCE) as client:
            recurring.start(client, "report", yearly, ZONE)
            [started] = client.schedules(subject).schedules
            client.set_schedule(event(subject, "due", cron=yearly, zone=ZONE), "cron", after=0)
            with client.watch(subject) as watch:
                delivery = raftlog.Delivery(next(watch), attempt=1)

            recurring.run(client, runs.append, delivery)
            [following] = client.schedules(subject).schedules
            self.assertEqual(following.due_time, started.due_time)
            recurring.run(client, runs.append, delivery)
            self.assertEqual(client.schedules(subject).schedules, [following])
            self.assertTrue(client.cancel_schedule(subject, "cron"))
            recurring.run(client, runs.append, delivery)
            self.assertEqual(client.schedules(subject).schedules, [])
        self.assertEqual(runs, [delivery] * 3)


if __name__ == "__main__":
    unittest.main()
