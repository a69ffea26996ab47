"""Fits the pulls of a worker to the speed of its handlers and of its link. Pure."""

from __future__ import annotations

# After this time, a worker gives the rest of a lease back. So other queues get a slot, and a crash repeats little.
LEASE_USE_MAX = 1.0
# A lease is extended this many times within its timeout, so that one lost extension does not end it.
EXTENSIONS_PER_TIMEOUT = 3
# Leases begin with the first, and grow by at most the second at a time.
OPERATIONS_AT_FIRST = 2
OPERATIONS_GROWTH = 8
ANSWER_BYTES_MIN = 8 << 10
ANSWER_BYTES_AT_FIRST = 256 << 10
ANSWER_BYTES_MAX = 4 << 20
# The limit of an answer grows by at most this factor at a time, and shrinks by it after an answer that has not arrived.
ANSWER_BYTES_STEP = 4
# An answer should arrive within this time, and before its leases need an extension.
ANSWER_TIME_MAX = 2.0
# If a pull fails this long after its wait, its answer was probably on its way.
ANSWER_OVERDUE = 0.25
# After a slow answer, the next gets this many times as long. The maximum is enough for the largest on a slow link.
SLACK_FACTOR = 2
SLACK_MAX = 120.0
# A clock may not have advanced.
TIME_MIN = 1e-9


class Pace:
    """The size of a lease with which handlers neither wait for operations nor leave many unused."""

    def __init__(self, operations_max: int) -> None:
        self._operations_max = operations_max
        self.operations = min(OPERATIONS_AT_FIRST, operations_max)

    def ended(self, done: int, left: int, took: float) -> None:
        is_cut_short = done > 0 and left > 0 and took >= LEASE_USE_MAX
        # A lease that was not full says nothing about the subjects that have a backlog.
        if is_cut_short or done >= self.operations:
            fitting = int(done * LEASE_USE_MAX / max(took, TIME_MIN)) + 1
            self.operations = min(fitting, self.operations * OPERATIONS_GROWTH, self._operations_max)


class Transfer:
    def __init__(self) -> None:
        self.bytes = ANSWER_BYTES_AT_FIRST
        """The limit of an answer."""
        self.slack = 0.0
        """Adds to the time limit of a pull, because a single operation cannot be made smaller."""

    def answered(self, size: int, took: float, lease_timeout: float) -> None:
        """If the pull has waited, the limit shrinks for no reason, and the next answers restore it."""
        speed_up = min(ANSWER_TIME_MAX, lease_timeout / EXTENSIONS_PER_TIMEOUT) / max(took, TIME_MIN)
        self.slack = 0.0
        if speed_up < 1 and size > ANSWER_BYTES_MIN:
            self.bytes = max(int(size * speed_up), ANSWER_BYTES_MIN)
            self.slack = min(SLACK_FACTOR * took, SLACK_MAX)
        else:
            self.bytes = max(self.bytes, min(int(size * speed_up), self.bytes * ANSWER_BYTES_STEP))
        self.bytes = min(self.bytes, ANSWER_BYTES_MAX)

    def unanswered(self, took: float, wait: float) -> None:
        """Takes a pull that has ended without a word from the cluster."""
        if took >= wait + ANSWER_OVERDUE:
            self.bytes = max(self.bytes // ANSWER_BYTES_STEP, ANSWER_BYTES_MIN)
            self.slack = min(SLACK_FACTOR * took, SLACK_MAX)
