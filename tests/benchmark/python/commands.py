"""The workloads loads and commands of go/load/commands.go, with asyncio and the Python SDK on PYTHONPATH."""

import argparse
import asyncio
import hashlib
import json
import random
import time

import raftlog

FILLED_EVENTS = 3


def seconds(microseconds: str) -> float:
    return int(microseconds.removesuffix("us")) / 1e6


def subject_name(number: int) -> str:
    return "orders/" + hashlib.sha256(str(number).encode()).hexdigest()[:36]


def event_start(subject: str, version: int) -> bytes:
    return f'{{"subject":"{subject}","version":{version},"id":"'.encode()


def new_event(subject: str, version: int, size: int) -> bytes:
    return (event_start(subject, version) + random.randbytes(32).hex().encode()).ljust(size - 2) + b'"}'


async def load(client: raftlog.AsyncClient, subject: str, least: int, size: int) -> raftlog.History:
    history = await client.read(subject)
    if len(history.operations) < least:
        raise ValueError(f"a load of {subject} ended at event {len(history.operations)} of {least}")
    for version, operation in enumerate(history.operations, 1):
        if len(operation.data) != size or not operation.data.startswith(event_start(subject, version)):
            raise ValueError(f"a load returned {operation.data!r} as event {version} of {subject}")
    return history


async def calls_per_second(flags: argparse.Namespace) -> float:
    names = [subject_name(number) for number in range(flags.subjects)]
    versions = dict.fromkeys(names, FILLED_EVENTS)
    begin: float = time.monotonic() + flags.warm_up
    end: float = begin + flags.duration

    async def count_calls(client: raftlog.AsyncClient, owned: list[str]) -> int:
        count = 0
        while time.monotonic() < end:
            subject = random.choice(owned)
            history = await load(client, subject, versions[subject], flags.event_bytes)
            if flags.workload == "commands":
                versions[subject] = len(history.operations) + 1
                event = new_event(subject, versions[subject], flags.event_bytes)
                await client.append(event, subject=subject, unchanged_since=history.searched_through)
            if begin < time.monotonic() < end:
                count += 1
        return count

    async with raftlog.AsyncClient(flags.addresses) as client:
        callers = (count_calls(client, names[caller :: flags.callers]) for caller in range(flags.callers))
        return sum(await asyncio.gather(*callers)) / (end - begin)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--addresses", required=True)
    parser.add_argument("--workload", required=True, choices=["loads", "commands"])
    parser.add_argument("--subjects", required=True, type=int)
    parser.add_argument("--callers", required=True, type=int)
    parser.add_argument("--event-bytes", required=True, type=int)
    parser.add_argument("--warm-up", required=True, type=seconds)
    parser.add_argument("--duration", required=True, type=seconds)
    print(json.dumps({"operations_per_second": asyncio.run(calls_per_second(parser.parse_args()))}))
