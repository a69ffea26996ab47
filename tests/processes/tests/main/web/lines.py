"""Reads operations as Python's clients split and decode them. The argument is the URL of a node with an empty log."""

import json
import sys

import httpx
import requests
from httpx_sse import connect_sse

URL = f"{sys.argv[1]}/v1/operations"
TEXT = "Zo\N{LATIN SMALL LETTER E WITH DIAERESIS} \N{NEXT LINE} \N{LINE SEPARATOR} \N{PARAGRAPH SEPARATOR} \N{CHECK MARK}"

with httpx.Client(trust_env=False, timeout=60) as client, requests.Session() as session:
    session.trust_env = False
    client.post(URL, content=TEXT).raise_for_status()
    client.post(URL, params={"subject": "other"}, content="x").raise_for_status()
    for accept in "application/x-ndjson", "text/event-stream":
        url, headers = f"{URL}?to=1", {"Accept": accept}
        for lines in (
            client.get(url, headers=headers).iter_lines(),
            session.get(url, headers=headers, timeout=60).iter_lines(decode_unicode=True),
        ):
            found = [json.loads(line.removeprefix("data: "))["data"] for line in lines if "{" in line]
            assert found == [TEXT], (accept, found)

    with connect_sse(client, "GET", f"{URL}?subject=none&to=2") as source:
        events = [(event.event, event.data, bool(event.id)) for event in source.iter_sse()]
    assert set(events) == {("position", "", True)}, events
