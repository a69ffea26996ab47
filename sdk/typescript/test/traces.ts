// Traces, with the SDK of OpenTelemetry.

import assert from "node:assert/strict";
import { test } from "node:test";

import * as api from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";

import { Client, type Handler } from "../src/index.js";
import { startDevServer } from "../src/testing.js";

const PARENT = { traceparent: `00-${"a".repeat(32)}-${"b".repeat(16)}-01` };
const CONTEXT = { ...PARENT, tracestate: "shop=1" };

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
const tracer = api.trace.getTracer("test");
const incoming = api.propagation.extract(api.ROOT_CONTEXT, { ...CONTEXT, baggage: "user=ann" });
const server = await startDevServer();
const client = new Client(server.address, { timeout: 60_000, traces: api });

async function stored(subject: string): Promise<Record<string, string>[]> {
  return (await client.read({ subjects: [subject] })).operations.map(({ headers }) => headers);
}

await test("an append stores what fits", api.context.bind(incoming, async () => {
  const many = (length: number): Record<string, string> => Object.fromEntries(Array.from({ length }, (_, number) => [`h${number}`, "x"]));
  const cases: [Record<string, string>, object][] = [
    [Object.freeze({ type: "paid" }), CONTEXT],
    [{ traceparent: "mine" }, {}],
    [{ long: "ü".repeat(2_046) }, {}],
    [many(31), PARENT],
    [many(32), {}],
  ];
  await client.append(cases.map(([headers]) => ({ data: "x", subject: "a", headers })));
  assert.deepEqual(await stored("a"), cases.map(([given, added]) => ({ ...given, ...added })));
  await client.append({ data: new Uint8Array((1 << 20) - 1), subject: "b" });
  assert.deepEqual(await stored("b"), [{}]);
}));

await test("tags stay, and count towards what fits", { skip: process.env.RAFT_TEST_LAST_RELEASE ? "the last release has no tags" : false }, api.context.bind(incoming, async () => {
  const tags = ["t".repeat(100)];
  for (const data of ["x", new Uint8Array((1 << 20) - 110)]) await client.append({ data, subject: "tagged", tags });
  const { operations } = await client.read({ tags: [tags] });
  assert.deepEqual(operations.map(({ headers }) => headers), [CONTEXT, {}]);
}));

await test("a key is repeated from another span", api.context.bind(incoming, async () => {
  const append = (): Promise<unknown> => client.append({ data: "x", subject: "key" }, { idempotencyKey: "key" });
  await append();
  await tracer.startActiveSpan("retry", append);
  assert.deepEqual(await stored("key"), [CONTEXT]);
}));

await test("each handler continues the trace of its operation", api.context.bind(incoming, async () => {
  const checkout = await tracer.startActiveSpan("checkout", (span) => client.append({ data: "traced", subject: "in" }).then(() => span));
  await server.client.append({ data: "plain", subject: "in" });
  await client.append({ data: "last", subject: "in", headers: { traceparent: "broken" } });
  const stop = new AbortController();
  const handler: Handler = async ({ operation }) => {
    await Promise.resolve();
    await tracer.startActiveSpan("ship", (span) => client.append({ data: "x", subject: "out" }).then(() => span.end()));
    if (operation.text === "last") stop.abort();
  };
  await client.consume("shipping", { start: "first", subjects: ["in"] }, handler, { signal: stop.signal });
  const spans = exporter.getFinishedSpans();
  assert.deepEqual(spans.map((span) => span.parentSpanContext?.spanId), [checkout.spanContext().spanId, undefined, undefined]);
  const parents = (await stored("out")).map(({ traceparent }) => traceparent?.split("-").slice(1, 3));
  assert.deepEqual(parents, spans.map((span) => [span.spanContext().traceId, span.spanContext().spanId]));
}));

await test("a trace passes through the log under a propagator of another format", async () => {
  api.propagation.disable();
  api.propagation.setGlobalPropagator({ inject: (_, carrier, setter) => setter.set(carrier, "b3", "1"), extract: (it) => it, fields: () => ["b3"] });
  const invalid = api.trace.setSpanContext(incoming, api.INVALID_SPAN_CONTEXT);
  await api.context.with(incoming, () => client.append({ data: "first", subject: "b3/in" }));
  await api.context.with(invalid, () => client.append({ data: "last", subject: "b3/in" }));
  const stop = new AbortController();
  const handler: Handler = async ({ operation }) => {
    await client.append({ data: "x", subject: "b3/out" });
    if (operation.text === "last") stop.abort();
  };
  await client.consume("b3", { start: "first", subjects: ["b3/in"] }, handler, { signal: stop.signal });
  for (const subject of ["b3/in", "b3/out"]) assert.deepEqual(await stored(subject), [CONTEXT, {}]);
});

await server.stop();
