"""jobs.py BYTES STOP_FILE NODE...: appends jobs beside orders, handles the jobs as the consumer "jobs", and checks both.

It ends once it has appended that many bytes of jobs, and the file exists. Jobs are random bytes, so compression cannot make them fit.
"""

import base64
import http.client
import itertools
import json
import os
import random
import sys
import time
from typing import Any

JOB_BYTES = 256 << 10
JOBS_PER_ORDER = 4
ORDER_SUBJECTS = 10
PATIENCE_SECONDS = 90


class Cluster:
    """Repeats a request at the next node until it has a final response. A full disk is not final, because expiry heals it."""

    def __init__(self, nodes: list[str]) -> None:
        self.connections = itertools.cycle([http.client.HTTPConnection(node, timeout=20) for node in nodes])
        self.connection = next(self.connections)

    def request(self, line: str, body: bytes | None = None, headers: dict[str, str] | None = None, status: int = 200) -> Any:
        method, path = line.split(" ")
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                self.connection.request(method, path, body, headers or {})
                response = self.connection.getresponse()
                text = response.read()
                if response.status == status:
                    return json.loads(text)
                problem = f"{line}: {response.status} {text[:300]!r}"
                assert response.status in (429, 503, 504), problem
            except (OSError, http.client.HTTPException) as error:
                problem = f"{line}: {error!r}"
            assert time.monotonic() < deadline, problem
            print(problem)
            self.connection.close()
            self.connection = next(self.connections)
            time.sleep(0.3)

    def append(self, subject: str, unchanged_since: int, data: bytes, status: int = 200) -> Any:
        line = f"POST /v1/operations?subject={subject}&unchanged_since={unchanged_since}"
        return self.request(line, data, {"Idempotency-Key": os.urandom(16).hex()}, status)


def handle(cluster: Cluster, jobs: dict[str, bytes]) -> None:
    """Returns once each job has arrived with its data. Earlier jobs may come again."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while jobs:
        assert time.monotonic() < deadline, f"never delivered: {list(jobs)}"
        leases = cluster.request("POST /v1/consumers/jobs/pull?leases=16&wait=5s")["leases"]
        for lease in leases:
            if data := jobs.pop(lease["subject"], None):
                assert base64.b64decode(lease["operations"][0]["data_base64"]) == data, lease["subject"]
        if leases:
            acks = [{"token": lease["token"]} for lease in leases]
            cluster.request("POST /v1/consumers/jobs/ack", json.dumps({"acks": acks}).encode())


def read_orders(node: str) -> list[tuple[int, str, str]]:
    member = Cluster([node])
    orders = []
    start = 1
    while start:
        page = member.request(f"GET /v1/operations?prefix=orders/load-&page=true&from={start}")
        orders += [(order["index"], order["time"], order["data"]) for order in page["operations"]]
        start = page["next"]
    return orders


def main(total: str, stop_file: str, *nodes: str) -> None:
    cluster = Cluster(list(nodes))
    untouched = cluster.append("orders/untouched", 0, b"placed")["index"]
    orders: list[tuple[int, str, str]] = []
    latest: dict[str, int] = {}
    appended = 0
    while appended < int(total) or not os.path.exists(stop_file):
        number = len(orders)
        jobs = {f"jobs/{number}-{part}": random.randbytes(JOB_BYTES) for part in range(JOBS_PER_ORDER)}
        for subject, data in jobs.items():
            cluster.append(subject, 0, data)
        subject = f"orders/load-{number % ORDER_SUBJECTS}"
        response = cluster.append(subject, latest.get(subject, 0), f"step {number}".encode())
        latest[subject] = response["index"]
        orders.append((response["index"], response["time"], f"step {number}"))
        handle(cluster, jobs)
        appended += JOBS_PER_ORDER * JOB_BYTES
        print(f"handled {appended >> 20} MiB")

    for node in nodes:
        assert read_orders(node) == orders, f"{node} has other orders"
    for outdated in (0, untouched - 1):
        assert cluster.append("orders/untouched", outdated, b"paid", 412)["index"] == untouched
    cluster.append("orders/untouched", untouched, b"paid")
    # An expired subject is new again.
    cluster.append("jobs/0-0", 0, b"\xff")
    handle(cluster, {"jobs/0-0": b"\xff"})
    print("all is as it was")


main(*sys.argv[1:])
