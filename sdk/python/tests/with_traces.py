"""Traces, with the packages of requirements-settings.txt."""

import asyncio
import importlib
import threading
import unittest
from collections.abc import Mapping
from typing import Any

import raftlog
from raftlog.testing import DevServer

contexts = importlib.import_module("opentelemetry.context")
propagate = importlib.import_module("opentelemetry.propagate")
tracer = importlib.import_module("opentelemetry.sdk.trace").TracerProvider().get_tracer("test")

PARENT = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-01"}
CONTEXT = {**PARENT, "tracestate": "shop=1"}
SETTINGS = raftlog.ConsumerSettings(start="first", subjects="in")


class TraceTests(unittest.TestCase):
    def setUp(self) -> None:
        self.server = DevServer()
        self.addCleanup(self.server.close)
        self.client = raftlog.Client(self.server.address, timeout=60, traces=True)
        self.addCleanup(self.client.close)
        self.addCleanup(contexts.detach, contexts.attach(propagate.extract({**CONTEXT, "baggage": "user=ann"})))

    def stored(self, subject: str) -> list[Mapping[str, str]]:
        return [operation.headers for operation in self.client.read(subject).operations]

    def test_an_append_stores_what_fits(self) -> None:
        cases: list[tuple[dict[str, str], dict[str, str]]] = [
            ({"type": "paid"}, CONTEXT),
            ({"traceparent": "mine"}, {}),
            ({"long": "ü" * 2046}, {}),
            ({f"h{number}": "x" for number in range(31)}, PARENT),
            ({f"h{number}": "x" for number in range(32)}, {}),
        ]
        self.client.append_all([raftlog.NewOperation("x", "a", given) for given, _ in cases])
        self.assertEqual(self.stored("a"), [given | added for given, added in cases])
        self.assertEqual(cases[0][0], {"type": "paid"})
        self.client.append("x" * ((1 << 20) - 1), subject="b")
        self.assertEqual(self.stored("b"), [{}])

    def test_a_key_is_repeated_from_another_span(self) -> None:
        self.client.append("x", subject="a", idempotency_key="key")
        with tracer.start_as_current_span("retry"):
            self.client.append("x", subject="a", idempotency_key="key")
        self.assertEqual(self.stored("a"), [CONTEXT])

    def test_each_handler_continues_the_trace_of_its_operation(self) -> None:
        with tracer.start_as_current_span("checkout") as checkout:
            self.client.append("traced", subject="in")
        self.server.client.append("plain", subject="in")
        self.client.append("last", subject="in", headers={"traceparent": "broken"})
        spans: list[Any] = []
        stop = threading.Event()

        def note(delivery: raftlog.Delivery, span: Any) -> None:
            spans.append(span)
            if delivery.operation.data == b"last":
                stop.set()

        def on_thread(delivery: raftlog.Delivery) -> None:
            with tracer.start_as_current_span("ship") as span:
                self.client.append("x", subject="out")
            note(delivery, span)

        async def in_task(delivery: raftlog.Delivery) -> None:
            await asyncio.sleep(0)
            with tracer.start_as_current_span("ship") as span:
                await client.append("x", subject="out")
            note(delivery, span)

        self.client.consume("threads", SETTINGS, on_thread, stop=stop)
        stop.clear()
        client = raftlog.AsyncClient(self.server.address, timeout=60, traces=True)
        asyncio.run(client.consume("tasks", SETTINGS, in_task, stop=stop))
        parents = [span.parent and span.parent.span_id for span in spans]
        self.assertEqual(parents, [checkout.context.span_id, None, None] * 2)
        for span, headers in zip(spans, self.stored("out"), strict=True):
            self.assertIn(f"{span.context.trace_id:032x}-{span.context.span_id:016x}", headers["traceparent"])


if __name__ == "__main__":
    unittest.main()
