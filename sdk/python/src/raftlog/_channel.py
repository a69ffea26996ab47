"""The interface to gRPC that the logic of both clients uses. Messages are bytes, and failures are values."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import grpc

Metadata = tuple[tuple[str, str], ...]
Options = Sequence[tuple[str, int | str]]


@dataclass(frozen=True)
class Status:
    """The end of a call that has failed. Unlike an error of gRPC, it does not keep the channel alive."""

    code: grpc.StatusCode
    message: str
    details: bytes = b""
    """An encoded `google.rpc.Status`."""

    @classmethod
    def of(cls, code: grpc.StatusCode, message: str | None, trailers: Iterable[Any] | None) -> Status:
        details = next((value for key, value in trailers or () if key == "grpc-status-details-bin"), b"")
        return cls(code, message or code.name, details)


CANCELLED = Status(grpc.StatusCode.CANCELLED, "the connection was closed")


class Stream(Protocol):
    has_begun: bool
    """The headers of the response have arrived."""

    def read(self) -> asyncio.Future[bytes | Status | None]:
        """The next message, or None after the last. One read runs at a time."""

    def cancel(self) -> None: ...


class Channel(Protocol):
    """Belongs to one loop. Whoever cancels a future of it must take that future as `CANCELLED`."""

    def is_ready(self) -> bool: ...

    def call(self, method: str, request: bytes, metadata: Metadata, timeout: float) -> asyncio.Future[bytes | Status]:
        """A call whose future is cancelled may continue until its timeout, or until the channel is closed."""

    def stream(self, method: str, request: bytes, metadata: Metadata) -> Stream: ...

    async def close(self) -> None:
        """Ends all calls."""
