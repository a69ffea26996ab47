"""Runs a job at the times of a cron expression. See docs/guides/recurring.md.

The data of a job have its expression and its time zone, so that one worker serves all jobs.
"""

import json
from collections.abc import Callable
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from cronsim import CronSim
from events import event

import raftlog

SETTINGS = raftlog.ConsumerSettings(start="first", prefixes="recurring/")


def next_time(after: datetime, cron: str, zone: str) -> datetime:
    # In the hour that repeats in autumn, a later time on the clock can be in the past.
    times = CronSim(cron, after.astimezone(ZoneInfo(zone)))
    return next(time for time in times if time.timestamp() > after.timestamp())


def start(client: raftlog.Client, name: str, cron: str, zone: str) -> None:
    job = event(f"recurring/{name}", "due", cron=cron, zone=zone)
    client.set_schedule(job, "cron", at=next_time(datetime.now(UTC), cron, zone))


def run(client: raftlog.Client, work: Callable[[raftlog.Delivery], None], delivery: raftlog.Delivery) -> None:
    fired = delivery.operation
    if fired.headers.get("type") != "due" or fired.time is None:
        return
    rule = json.loads(fired.data)
    client.schedule_next(event(fired.subject, "due", **rule), "cron", fired.index, at=next_time(fired.time, **rule))
    work(delivery)
