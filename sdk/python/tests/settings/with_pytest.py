"""Tests of a user. pytest-asyncio gives each its own event loop."""

import os

import raftlog

client = raftlog.AsyncClient(os.environ["ADDRESS"], timeout=30)


async def test_leaves_a_watch_open() -> None:
    appended = await client.append("first")
    assert (await anext(client.watch(from_index=appended.first_index))).data == b"first"


async def test_uses_the_same_client() -> None:
    appended = await client.append("second")
    assert (await client.read(from_index=appended.first_index)).operations[0].data == b"second"
