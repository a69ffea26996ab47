"""The blocking client: it runs the client for asyncio in a background thread."""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Coroutine, Iterable, Mapping
from typing import Any, TypeVar

from ._async_client import DEFAULT_TIMEOUT, AsyncClient, AsyncWatch
from ._credentials import Credentials
from ._types import Appended, History, NewOperation, Operation, QueryAnswer

Result = TypeVar("Result")


class Background:
    """The event loop of all blocking clients of a process."""

    _shared: Background | None = None
    _lock = threading.Lock()

    def __init__(self) -> None:
        self._process = os.getpid()
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, name="raftlog", daemon=True).start()

    @classmethod
    def shared(cls) -> Background:
        with cls._lock:
            if cls._shared is None or cls._shared._process != os.getpid():
                cls._shared = cls()
            return cls._shared

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        if self._process != os.getpid():
            work.close()
            raise RuntimeError("the client was used before a fork: create it in the process that uses it")
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        finally:
            # After Ctrl-C, nothing is sent again.
            future.cancel()


class Client:
    """A client of a cluster, for any number of threads. Share it: concurrent appends share requests.

    `addresses` are client ports of nodes, as `HOST:PORT` or `HOST:PORT..PORT`, in a list or separated by commas. One is
    enough. The client connects with its first call, and uses TLS if it has `credentials` or an address begins with
    `https://`. `timeout` is the default time limit of a call in seconds, including its retries.
    """

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        credentials: Credentials | None = None,
        timeout: float = DEFAULT_TIMEOUT,
    ) -> None:
        self._client = AsyncClient(addresses, credentials=credentials, timeout=timeout)
        self._background: Background | None = None

    def _run(self, work: Coroutine[Any, Any, Result]) -> Result:
        # Only now, so that a server may create the client before it forks its workers.
        self._background = self._background or Background.shared()
        return self._background.run(work)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. Calls in progress fail."""
        self._run(self._client.close())

    def append(
        self,
        data: bytes | str,
        *,
        subject: str = "",
        headers: Mapping[str, str] | None = None,
        unchanged_since: int | None = None,
        idempotency_key: str | None = None,
        wait: bool = False,
        timeout: float | None = None,
    ) -> Appended:
        """Appends an operation, see `AsyncClient.append_all`. `unchanged_since` is a condition on its subject."""
        return self._run(
            self._client.append(
                data,
                subject=subject,
                headers=headers,
                unchanged_since=unchanged_since,
                idempotency_key=idempotency_key,
                wait=wait,
                timeout=timeout,
            )
        )

    def append_all(
        self,
        operations: Iterable[NewOperation],
        *,
        conditions: Mapping[str, int] | None = None,
        idempotency_key: str | None = None,
        wait: bool = False,
        timeout: float | None = None,
    ) -> Appended:
        """Appends operations atomically and at most once, see `AsyncClient.append_all`."""
        # A generator has to run in this thread: it may block, or call the client.
        return self._run(
            self._client.append_all(
                list(operations), conditions=conditions, idempotency_key=idempotency_key, wait=wait, timeout=timeout
            )
        )

    def read(
        self,
        subjects: str | Iterable[str] | None = None,
        *,
        prefixes: str | Iterable[str] | None = None,
        from_index: int = 1,
        to_index: int | None = None,
        limit: int | None = None,
        last: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> History:
        """Reads operations into memory, see `AsyncClient.read`."""
        return self._run(
            self._client.read(
                _collected(subjects),
                prefixes=_collected(prefixes),
                from_index=from_index,
                to_index=to_index,
                limit=limit,
                last=last,
                stale=stale,
                timeout=timeout,
            )
        )

    def watch(
        self,
        subjects: str | Iterable[str] | None = None,
        *,
        prefixes: str | Iterable[str] | None = None,
        from_index: int | None = None,
        resume_token: str | None = None,
        follow: bool = True,
        timeout: float | None = None,
    ) -> Watch:
        """Iterates over operations and waits for new ones, see `AsyncClient.watch`."""
        watch = self._client.watch(
            subjects,
            prefixes=prefixes,
            from_index=from_index,
            resume_token=resume_token,
            follow=follow,
            timeout=timeout,
        )
        return Watch(self, watch)

    def query(self, query: bytes | str, *, stale: bool = False, timeout: float | None = None) -> QueryAnswer:
        """Queries the state machine, see `AsyncClient.query`."""
        return self._run(self._client.query(query, stale=stale, timeout=timeout))


def _collected(texts: str | Iterable[str] | None) -> str | list[str] | None:
    return texts if texts is None or isinstance(texts, str) else list(texts)


class Watch:
    """Operations in the order of the log. Use it with `with`, so that its stream is closed."""

    def __init__(self, client: Client, watch: AsyncWatch) -> None:
        self._run = client._run
        self._watch = watch
        self._reader = watch._reader

    @property
    def resume_token(self) -> str | None:
        """Continues this watch in another process. It moves with each message, so a few operations may come again."""
        return self._reader.resume_token

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Operation:
        operation = self._reader.take()
        if operation is None:
            self._run(self._reader.receive())
            operation = self._reader.take()
        if operation is None:
            raise StopIteration
        return operation

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the iteration, also in another thread."""
        self._run(self._watch.close())
