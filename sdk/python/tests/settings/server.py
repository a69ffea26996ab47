"""An application for gunicorn and Celery. It uses its clients when it is imported, and then in each request or task."""

import asyncio
import importlib
import os
from collections.abc import Callable
from typing import Any

import raftlog

ADDRESS = os.environ["ADDRESS"]
SUBJECT = os.environ["SUBJECT"]
client = raftlog.Client(ADDRESS, timeout=30)
async_client = raftlog.AsyncClient(ADDRESS, timeout=30)


def work() -> None:
    index = client.append("blocking", subject=SUBJECT).first_index
    next(client.watch(SUBJECT, from_index=index))
    asyncio.run(async_client.append("async", subject=SUBJECT))


def wsgi(environment: object, respond: Callable[[str, list[Any]], object]) -> list[bytes]:
    work()
    respond("200 OK", [])
    return []


work()
if directory := os.environ.get("BROKER_DIRECTORY"):
    celery = importlib.import_module("celery").Celery(broker="filesystem://")
    names = ("data_folder_in", "data_folder_out", "control_folder")
    celery.conf.broker_transport_options = {**dict.fromkeys(names, directory), "polling_interval": 0.05}
    task = celery.task(work)
    for _ in range(int(os.environ["TASKS"])):
        task.delay()
