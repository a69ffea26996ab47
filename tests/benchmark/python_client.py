"""`python_client.py RAFTCTL`: the Python SDK against a unary grpcio call for each operation, with the same tasks.

It starts a demo, and runs both clients in turn. PYTHONPATH or the environment must have the package raftlog.
"""

import argparse
import asyncio
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable

import grpc
import raftlog
from raftlog.v1 import operations_pb2 as messages
from raftlog.v1.operations_pb2_grpc import OperationsStub

OPERATION = b"x" * 128


async def rate(call: Callable[[], Awaitable[object]], tasks: int, seconds: float) -> dict[str, float]:
    """The operations per second and their CPU time in this process, while each task waits for its own answer."""
    began, cpu = time.monotonic(), time.process_time()

    async def work() -> int:
        count = 0
        while time.monotonic() < began + seconds:
            await call()
            count += 1
        return count

    count = sum(await asyncio.gather(*(work() for _ in range(tasks))))
    elapsed, cpu = time.monotonic() - began, time.process_time() - cpu
    return {"per_second": round(count / elapsed, 1), "cpu_microseconds": round(1e6 * cpu / count, 1)}


async def measure(address: str, arguments: argparse.Namespace) -> None:
    request = messages.SubmitClientRequestRequest(operation=OPERATION)
    async with raftlog.AsyncClient(address, timeout=60) as client:
        await client.append(OPERATION)
        async with grpc.aio.insecure_channel(address) as channel:
            leader = (await OperationsStub(channel).SubmitClientRequest(request)).leader_address
        async with grpc.aio.insecure_channel(leader) as channel:
            submit = OperationsStub(channel).SubmitClientRequest
            ratios = []
            for _ in range(arguments.rounds):
                unary = await rate(lambda: submit(request), arguments.tasks, arguments.seconds)
                sdk = await rate(lambda: client.append(OPERATION), arguments.tasks, arguments.seconds)
                ratios.append(sdk["per_second"] / unary["per_second"])
                print(json.dumps({"unary": unary, "sdk": sdk}), flush=True)
    print(json.dumps({"tasks": arguments.tasks, "grpcio": grpc.__version__, "ratio": statistics.median(ratios)}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("raftctl")
    for name, default in {"members": 3, "tasks": 256, "rounds": 3, "seconds": 10, "base-port": 15001}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    arguments = parser.parse_args()
    port, address = arguments.base_port, f"127.0.0.1:{arguments.base_port}"
    flags = ["--nodes", str(arguments.members), "--base-port", str(port), "--no-heartbeats", "--interval", "1h"]
    with subprocess.Popen([arguments.raftctl, "demo", *flags], stdout=subprocess.DEVNULL) as demo:
        try:
            wait = [arguments.raftctl, "--endpoints", address, "health", "--wait"]
            subprocess.run(wait, stdout=sys.stderr, check=True)
            asyncio.run(measure(address, arguments))
        finally:
            demo.terminate()


if __name__ == "__main__":
    main()
