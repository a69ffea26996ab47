"""What the blocking watch and that for asyncio have in common."""

from __future__ import annotations

import weakref

from ._reader import Reader


class WatchPosition:
    """How far a watch has come. It owns the reader, and closes it when the watch is dropped."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        weakref.finalize(self, reader.close).atexit = False

    @property
    def resume_token(self) -> str | None:
        """Continues after the last operation that this watch has returned, also in another process."""
        return self._reader.resume_token

    @property
    def expired_through(self) -> int:
        """As in `History`. It is known once the watch has returned something, or has ended."""
        return self._reader.expired_through

    @property
    def expiry_checksum(self) -> int:
        """As in `History`."""
        return self._reader.expiry_checksum
