"""Appends `due` to a reminder at the time that its caller has chosen. See docs/guides/timeouts.md."""

from datetime import datetime

from events import event

import raftlog


def remind(client: raftlog.Client, name: str, due: datetime) -> None:
    """Sets a reminder, or moves it."""
    client.set_schedule(event(f"reminders/{name}", "due"), "ring", at=due)


def cancel(client: raftlog.Client, name: str) -> bool:
    """Returns False if the reminder was not pending, for example because it has just fired."""
    return client.cancel_schedule(f"reminders/{name}", "ring")
