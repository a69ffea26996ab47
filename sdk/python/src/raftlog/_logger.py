"""The loggers that a client accepts, and a limit for their lines."""

from __future__ import annotations

import logging
from typing import Any

from ._clock import monotonic

Logger = logging.Logger | logging.LoggerAdapter[Any]

LINES_PER_PERIOD = 10
PERIOD = 10.0


class LimitedLog:
    """Logs warnings of one kind, at a bounded rate. A line says how many were omitted before it."""

    def __init__(self, logger: Logger) -> None:
        self._logger = logger
        self._period_ends = 0.0
        self._lines = self._omitted = 0

    def warn(self, message: str, *values: object, error: BaseException | None = None) -> None:
        if monotonic() >= self._period_ends:
            self._period_ends = monotonic() + PERIOD
            self._lines = 0
        if self._lines == LINES_PER_PERIOD:
            self._omitted += 1
            return
        self._lines += 1
        note = f" ({self._omitted} such lines were omitted)" if self._omitted else ""
        self._omitted = 0
        self._logger.warning(message + note, *values, exc_info=error)
