"""The shape of the shop's events: the header `type` says what has happened, and the data are JSON."""

import json

import raftlog


def event(subject: str, kind: str, **details: object) -> raftlog.NewOperation:
    return raftlog.NewOperation(json.dumps(details), subject, {"type": kind})
