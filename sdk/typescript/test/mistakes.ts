// Calls that the compiler would refuse, as JavaScript makes them.

import assert from "node:assert/strict";
import { test } from "node:test";

import { scheduled, type ScheduleTime } from "../src/index.js";
import { startDevServer } from "../src/testing.js";

await test("a schedule has one clear time, and keeps binary data", () => {
  const operation = { subject: "a", data: new Uint8Array([1, 255]).subarray(1) };
  const times = [{}, 30, { after: "30" }, { after: NaN }, { at: "2031-05-01T09:00" }, { at: new Date(NaN) }, { at: null }];
  for (const time of [...times, { after: 0, at: new Date() }, { after: 1, unchangedSince: { a: 0 } }]) {
    assert.throws(() => scheduled(operation, "n", time as ScheduleTime), /exactly one|is not a (number|valid)|would be ignored/);
  }
  assert.equal(Buffer.from(scheduled(operation, "n", { after: 1.5 }).data).toString("latin1"), '{"after_micros":1500}\n\xff');
});

await test("without types", async (t) => {
  const { client, stop } = await startDevServer();
  t.after(stop);
  const append = client.append.bind(client) as (...given: unknown[]) => Promise<unknown>;
  const placed = { subject: "a", data: "placed" };
  const isNew = { a: 0 };
  await append(placed);

  await t.test("a condition, key or subject that would be ignored is refused", async () => {
    const names = ["unchanged_since", "UnchangedSince", "unchagnedSince", "unchangeSince", "ifUnchangedSince", "conditions"];
    for (const given of [
      ...names.map((name) => [placed, { [name]: isNew }]),
      [placed, { conditions: [{ subject: "a", unchanged_since: 0 }] }],
      [placed, { expectedVersion: 0 }],
      [{ ...placed, conditions: isNew }],
      [placed, isNew],
      [placed, 0],
      [{ ...placed, schedule: { name: "n", after: "30m" } }],
      [placed, {}, { unchangedSince: isNew }],
      [[placed, { ...placed, unchangedSince: 0 }]],
      [{ ...placed, options: { unchangedSince: isNew } }],
      [{ ...placed, unchangedSince: isNew }, { unchangedSince: { b: 0 } }],
      [{ ...placed, idempotencyKey: "k" }],
      [placed, { idempotency_key: "k" }],
      [{ data: "placed", subjcet: "a" }],
      [{ data: "placed" }, { subject: "a" }],
    ]) {
      await assert.rejects(append(...given), { reason: "INVALID_REQUEST", appended: "no" }, JSON.stringify(given));
    }
    assert.equal((await client.read()).operations.length, 1);
  });

  await t.test("too long a schedule is not blamed on the version", async () => {
    const long = { subject: "a", data: "x".repeat((1 << 20) + 1) };
    await assert.rejects(client.setSchedule(long, "n", { after: 0 }), { reason: "INVALID_OPERATION" });
  });

  await t.test("harmless keys are ignored", async () => {
    const { operations } = await client.read({ last: 1 });
    const command = { subject: "b", data: "placed", unchangedSince: { b: 0 }, idempotencyKey: "b" };
    await append(operations);
    await append(command, command);
    await append({ ...placed, id: 7, version: 2, condition: "used", conditions: ["rain"], unchanged_since: undefined }, { retries: 3 });
    await append({ subject: "c", data: "placed", expectedVersion: 0 }, { unchangedSince: { c: 0 } });
    await append({ ...placed, condition: 3, conditions: { temperature: 21 }, idempotency_key: "row-7" });
    await Promise.all([placed].map(append));
    assert.equal((await client.read({ from: operations[0]?.index })).operations.length, 7);
  });

  await t.test("a filter or resume token that would be ignored is refused", async () => {
    await assert.rejects(client.read({ prefixs: ["a"] } as never), /prefixs would be ignored/);
    await assert.rejects(client.read({ filter: { subjects: ["a"] } } as never), /subjects would be ignored/);
    await assert.rejects(client.read({}, { subjects: ["a"] } as never), /subjects would be ignored/);
    await assert.rejects(client.follow({ resumeToken: "a" } as never).next(), /resumeToken would be ignored/);
  });

  await t.test("a generator ends its worker, and acknowledges nothing", async () => {
    function* generator(): Generator<number> {
      yield 1;
    }
    const settings = { start: "first", subjects: ["a"] } as const;
    for (const handler of [generator, () => generator()]) {
      await assert.rejects(client.consume("mailer", settings, handler, { signal: AbortSignal.timeout(20_000) }), /generator/);
    }
    const done = new AbortController();
    await client.consume("mailer", settings, ({ operation, attempt }) => done.abort([operation.index, attempt]), { signal: done.signal });
    assert.deepEqual(done.signal.reason, [1, 1]);
  });
});
