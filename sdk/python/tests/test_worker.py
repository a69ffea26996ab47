"""The parts of a worker that need no cluster."""

import logging
import socket
import threading
import unittest
from datetime import timedelta
from typing import Any
from unittest import mock

from raftlog import Client, PostponeError, RetryAfterError
from raftlog._consumers import ConsumerSettings, declaration
from raftlog._logger import LINES_PER_PERIOD, PERIOD, LimitedLog
from raftlog._pace import ANSWER_BYTES_AT_FIRST, ANSWER_BYTES_MAX, Pace, Transfer
from raftlog._pulls import Pulls, worker_name
from raftlog._retry import DELAY_MAX, PROMPT_DELAY, PROMPT_RETRIES_MAX, Attempts, Failure, Kind


class WorkerTests(unittest.TestCase):
    def test_the_name_is_short_and_printable(self) -> None:
        with mock.patch("socket.gethostname", return_value="bü ro\n" * 20):
            self.assertRegex(worker_name(), "^b__ro_[!-~]{58}$")

    def test_the_delay_is_rounded_up_and_travels_in_pulls(self) -> None:
        def pulled(delay: float | timedelta | None) -> int | None:
            pull = Pulls(mock.Mock(), declaration("a", ConsumerSettings(delay=delay)))._next(0)
            return pull.delay_milliseconds if pull.HasField("delay_milliseconds") else None

        self.assertEqual([pulled(delay) for delay in (None, 0, 0.0001, 2.007)], [None, 0, 1, 2007])
        self.assertEqual(pulled(timedelta(days=1, microseconds=1)), 86_400_001)
        for delay in (-0.0001, float("nan"), float("inf")):
            self.assertRaises(ValueError, pulled, delay)

    def test_every_duration_may_be_a_timedelta(self) -> None:
        def settings(time: float | timedelta) -> ConsumerSettings:
            return ConsumerSettings(lease_timeout=time, backoff_min=time, backoff_max=time, attempt_timeout=time)

        for seconds in (0, 0.0001, 86_400.5):
            given = settings(timedelta(seconds=seconds))
            self.assertEqual(declaration("a", given), declaration("a", settings(seconds)))
        short = timedelta(milliseconds=20)
        self.assertEqual(RetryAfterError(short, "later").delay_milliseconds, 20)
        stop = threading.Event()
        stop.set()
        with (
            socket.create_server(("127.0.0.1", 0)) as silent,
            Client(f"127.0.0.1:{silent.getsockname()[1]}", timeout=short) as client,
        ):
            self.assertRaises(TimeoutError, client.read)
            self.assertRaises(TimeoutError, client.append, "x", timeout=short)
            client.consume("a", settings(short), print, stop=stop, drain=short)

    def test_leases_fit_the_speed_of_handlers(self) -> None:
        pace = Pace(64)
        for done, left, took, operations in [
            (1, 0, 0.001, 2),
            (2, 0, 0.001, 16),
            (16, 0, 0.001, 64),
            (1, 0, 60, 64),
            (10, 54, 1.05, 10),
            (1, 9, 1.05, 1),
            (1, 0, 1.05, 1),
            (1, 0, 0, 8),
        ]:
            pace.ended(done, left, took)
            self.assertEqual(pace.operations, operations)

    def test_answers_fit_the_speed_of_the_link(self) -> None:
        link = Transfer()
        link.answered(100, 10, 60)
        link.unanswered(5, 10)
        self.assertEqual((link.bytes, link.slack), (ANSWER_BYTES_AT_FIRST, 0))
        for _ in range(3):
            link.answered(link.bytes, 0.001, 60)
        self.assertEqual(link.bytes, ANSWER_BYTES_MAX)
        link.unanswered(15, 10)
        self.assertEqual((link.bytes, link.slack), (1 << 20, 30))
        link.answered(1 << 20, 16, 60)
        self.assertEqual((link.bytes, link.slack), (128 << 10, 32))

    def test_retries_at_a_change_of_leader_stay_prompt_for_a_while(self) -> None:
        attempts = Attempts(3, PROMPT_RETRIES_MAX)
        failure = Failure(Kind.RETRY, "a:1", "", "NO_LEADER")
        delays = [attempts.delay_after(failure) or 0 for _ in range(PROMPT_RETRIES_MAX + 10)]
        self.assertLessEqual(max(delays[:PROMPT_RETRIES_MAX]), PROMPT_DELAY)
        self.assertGreaterEqual(delays[-1], DELAY_MAX / 2)

    def test_lines_beyond_the_limit_are_counted(self) -> None:
        log = LimitedLog(logging.getLogger("shop"))
        with self.assertLogs("shop") as logged:
            for now in [*[0] * (LINES_PER_PERIOD + 3), PERIOD]:
                with mock.patch("raftlog._logger.monotonic", return_value=now):
                    log.warn("lost %s", "a")
        self.assertEqual(logged.output[LINES_PER_PERIOD:], ["WARNING:shop:lost a (3 such lines were omitted)"])

    def test_bad_delays_and_limits_are_rejected_with_the_accepted_forms(self) -> None:
        for delay in ["30", float("nan")]:
            self.assertRaisesRegex(ValueError, "seconds or a timedelta", PostponeError, delay)
        limits: list[Any] = ["2", 1.5, -1, 2**32]
        for leases in limits:
            with self.assertRaisesRegex(ValueError, "whole number"):
                declaration("a", ConsumerSettings(max_leases=leases))
