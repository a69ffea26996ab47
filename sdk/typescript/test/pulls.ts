// What a worker asks for in its pulls, and when.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Cluster } from "../src/cluster.js";
import { WorkerAttempts } from "../src/consumer.js";
import { responseFailure } from "../src/failure.js";
import { Client, PostponeError } from "../src/index.js";
import { Pace, Transfer } from "../src/pace.js";
import { Warnings } from "../src/warnings.js";

const problem = (status: number, reason: string): Response => Response.json({ reason }, { status, headers: { "retry-after": "1" } });

await test("each attempt has a new number, and names the last that was answered", async () => {
  const lease = { token: "t", subject: "b", attempt: 1, postponements: 0, lease_timeout: "1h", operations: [] };
  const answers = [
    problem(503, "NO_LEADER"),
    Response.json({ leases: [] }),
    Response.json({ leases: [lease] }),
    problem(404, "NO_SUCH_CONSUMER"),
  ];
  const bodies: unknown[] = [];
  const fetch = (url: string, { body }: RequestInit): Promise<Response> => {
    if (!url.includes("/pull")) return Promise.resolve(Response.json({ lease_timeout: "1h", lost: [] }));
    bodies.push(JSON.parse(body as string));
    return Promise.resolve(answers.shift() ?? Response.error());
  };
  const worker = new Client("a:1", { fetch }).consume("a", { start: "new", prefixes: ["b"] }, () => undefined, { concurrency: 1 });
  await assert.rejects(worker, { reason: "NO_SUCH_CONSUMER" });
  const body = (number: number, last: number): object => ({ subjects: [], prefixes: ["b"], number, last_answered: last });
  assert.deepEqual(bodies, [body(1, 0), body(2, 0), body(3, 2), body(4, 3)]);
});

await test("a worker that fails by itself ends its waiting pull with a closing pull", async () => {
  const operation = { index: 1, id: "1-0", time: null, subject: "b", headers: {}, submitter: "", data: "x" };
  const lease = { token: "t", subject: "b", attempt: 1, postponements: 0, lease_timeout: "1h", operations: [operation] };
  const pulls: unknown[] = [];
  let noteWaitingPull = (): void => undefined;
  const pullWaits = new Promise<void>((resolve) => (noteWaitingPull = resolve));
  const fetch = (url: string, { body, signal }: RequestInit): Promise<Response> => {
    if (!url.includes("/pull")) return Promise.resolve(Response.json({ lease_timeout: "1h", lost: [] }));
    const count = pulls.push(JSON.parse(body as string));
    if (count !== 2) return Promise.resolve(Response.json({ leases: count === 1 ? [lease] : [] }));
    noteWaitingPull();
    return new Promise((_, reject) => signal?.addEventListener("abort", () => reject(new Error("aborted"))));
  };
  const makeGenerator = (): Promise<unknown> => pullWaits.then(function* () {});
  await assert.rejects(new Client("a:1", { fetch }).consume("a", { start: "new" }, makeGenerator, { concurrency: 2 }), /generator/);
  assert.deepEqual(pulls.at(-1), { number: 3, last_answered: 1 });
});

await test("the delay is rounded up, and travels in pulls", async () => {
  const delays: unknown[] = [];
  const fetch = (url: string, { body }: RequestInit): Promise<Response> => {
    delays.push((JSON.parse(body as string) as { delay?: string }).delay);
    return Promise.resolve(url.includes("/pull") ? problem(404, "NO_SUCH_CONSUMER") : Response.json({ lease_timeout: "1h", delay: "9600h" }));
  };
  const client = new Client("a:1", { fetch });
  for (const [delay, sent] of [[undefined, undefined], [0, "0ms"], [1.1, "2ms"], [2_000_000_001, "2000000001ms"]] as const) {
    await assert.rejects(client.consume("a", { start: "new", delay }, () => undefined), { reason: "NO_SUCH_CONSUMER" });
    assert.deepEqual(delays.splice(0), [sent, sent]);
  }
  for (const delay of [-1, NaN, "30m"] as never[]) await assert.rejects(client.consume("a", { start: "new", delay }, () => undefined), RangeError);
  await assert.rejects(client.consume("a", { start: "new" }, () => undefined, { delay: 1 } as never), /give delay in the settings/);
});

await test("retries at a change of leader stay prompt for a while, whatever Retry-After says", async () => {
  const attempts = new WorkerAttempts(new Cluster("a:1", {}));
  const delays = [];
  for (let count = 0; count < 61; count++) {
    delays.push(attempts.delayAfter("pull", "http://a:1", await responseFailure("http://a:1", problem(503, "NO_LEADER"))));
  }
  assert.deepEqual(delays.map((delay) => delay <= 40), [...Array<boolean>(60).fill(true), false]);
});

await test("leases fit the speed of handlers", () => {
  const pace = new Pace(64);
  const uses = [[1, 0, 1], [2, 0, 1], [16, 0, 1], [1, 0, 60_000], [10, 54, 1_050], [1, 9, 1_050], [1, 0, 1_050], [1, 0, 0]] as const;
  const sizes = uses.map(([done, left, took]) => {
    pace.ended(done, left, took);
    return pace.operations;
  });
  assert.deepEqual(sizes, [2, 16, 64, 64, 10, 1, 1, 8]);
});

await test("answers fit the speed of the link", () => {
  const link = new Transfer();
  const wanted = { leases: 16, max: 64 };
  link.unanswered(5_000, 10_000);
  assert.deepEqual(link.fit(wanted), { leases: 16, max: 2 });
  link.answered(2, 2_000, 1, 60_000);
  assert.deepEqual(link.fit(wanted), wanted);
  link.unanswered(15_000, 10_000);
  assert.deepEqual([link.fit(wanted), link.slack], [{ leases: 8, max: 1 }, 30_000]);
  link.answered(8, 800_000, 8_000, 60_000);
  assert.deepEqual(link.fit(wanted), { leases: 2, max: 1 });
});

await test("warnings of one kind are bounded", () => {
  const lines: string[] = [];
  const warnings = new Warnings({ warn: (line) => lines.push(line) });
  for (let count = 0; count < 100; count++) warnings.warn("lost");
  assert.equal(lines.length, 10);
});

await test("a postponement needs a number", () => {
  for (const delay of [NaN, "30", undefined] as never[]) assert.throws(() => new PostponeError(delay), RangeError);
});
