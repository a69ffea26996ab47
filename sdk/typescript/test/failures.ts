// Failures that depend on the `fetch` of Node.js, and the content of errors.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer, type Server, type ServerResponse } from "node:http";
import { createServer as createTlsServer } from "node:https";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { inspect } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { AppendError, Client } from "../src/index.js";
import { toBytes, toWire } from "../src/operation.js";
import { startDevServer } from "../src/testing.js";
import { describe, trace } from "../src/thrown.js";

const PATIENCE = { timeout: 40_000 };
const EVENT = 'id: 1\ndata: {"index": 1, "data": "a"}\n\n';
/** It opens a session, and answers an append. */
const ACCEPTED = '{"client_id": "a", "outcomes": [{"first_index": 1}]}';
const logger = { warn: (): void => undefined };

async function listen(t: TestContext, server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function collectGarbage(): Promise<void> {
  setFlagsFromString("--expose-gc");
  // Weak references last until the end of the current task, and finalizers run in a later one.
  await setImmediate();
  runInNewContext("gc()");
  await setImmediate();
}

// The limit of silence ends a stream in the same way as the signal.
for (const end of ["break", "its signal"]) {
  await test(`follow leaves a silent node at ${end}, also after a garbage collection`, PATIENCE, async (t) => {
    const server = createServer((_, response) => void response.write(EVENT));
    const closed = once(server, "request").then(([, response]) => once(response as ServerResponse, "close"));
    const stop = new AbortController();
    const events = new Client(await listen(t, server)).follow({}, { signal: stop.signal });
    await events.next();
    await collectGarbage();
    const last = end === "break" ? events.return() : events.next();
    if (end !== "break") stop.abort();
    assert.ok((await last).done);
    await closed;
  });
}

await test("a rejected append is not retried at the last moment after a late timer", async () => {
  const timeout = 400;
  let requests = 0;
  const blockEventLoop = (): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, timeout);
  const rejection = Response.json({ reason: "NO_LEADER", appended: "no" }, { status: 503 });
  const fetch = (url: string): Promise<Response> => {
    if (url.includes("/v1/sessions")) return Promise.resolve(new Response(ACCEPTED));
    if (++requests > 1) return Promise.reject(new Error("cut off"));
    setTimeout(blockEventLoop);
    return Promise.resolve(rejection);
  };
  await assert.rejects(new Client("127.0.0.1:1", { fetch, timeout }).append({ data: "a" }), { reason: "TIMED_OUT", appended: "no" });
});

await test("a redirect is not followed, and the next node is asked", async (t) => {
  const paths: unknown[] = [];
  const moved = createServer((request, response) => {
    paths.push(request.url?.split("?")[0]);
    response.writeHead(307, { location: "/elsewhere" }).end();
  });
  const sound = createServer((_, response) => void response.end(ACCEPTED));
  await new Client([await listen(t, moved), await listen(t, sound)]).append({ data: "a" });
  assert.deepEqual(paths, ["/v1/sessions"]);
});

await test("Retry-After holds back the repetitions at that node, and at no other", PATIENCE, async (t) => {
  const calls = [
    (address: string) => new Client(address).append({ data: "a" }),
    (address: string) => new Client(address, { logger }).follow().next(),
    (address: string) => new Client(address, { logger, timeout: 1_000 }).consume("a", { start: "new" }, () => undefined),
  ];
  const forms = [{ "retry-after": "2" }, { date: new Date(1_000).toUTCString(), "retry-after": new Date(3_000).toUTCString() }];
  await Promise.all(calls.flatMap((call) => forms.map(async (headers) => {
    const times: number[] = [];
    const server = createServer((_, response) => void response.writeHead(times.push(performance.now()) === 1 ? 429 : 403, headers).end());
    await assert.rejects(call(await listen(t, server)), { reason: "FORBIDDEN" });
    const [first = 0, second = 0] = times;
    assert.ok(second - first > 1_900, times.join());
  })));

  const asked = { busy: 0, flaky: 0 };
  const busy = createServer((_, response) => void response.writeHead(503, { "retry-after": "100" }).end(String(++asked.busy)));
  const flaky = createServer((_, response) => void response.writeHead(++asked.flaky < 3 ? 502 : 200).end(ACCEPTED));
  await new Client([await listen(t, busy), await listen(t, flaky)]).append({ data: "a" });
  assert.deepEqual(asked, { busy: 1, flaky: 4 });
});

await test("nothing is appended without a TLS handshake, and the error has its cause and its caller", async (t) => {
  const flags = "req -x509 -newkey ed25519 -nodes -subj /CN=node -keyout -".split(" ");
  const pem = execFileSync("openssl", flags, { stdio: "pipe" });
  const addresses = [await listen(t, createTlsServer({ key: pem, cert: pem })), await listen(t, createServer())];
  await Promise.all(addresses.map(async (address) => {
    async function placeOrder(): Promise<void> {
      await new Client(`https://${address}`).append({ data: "a" }, { timeout: 2_000 });
    }
    const error = await placeOrder().catch((thrown: unknown) => thrown);
    assert.ok(error instanceof AppendError);
    assert.equal(error.appended, "no", error.message);
    assert.match(inspect(error.cause), /SELF_SIGNED_CERT|ERR_SSL/);
    assert.match(error.stack ?? "", /placeOrder/);
  }));
});

await test("the warning about a handler has the stack and the causes of its error", async (t) => {
  const { client, address, stop } = await startDevServer();
  t.after(stop);
  await client.append({ subject: "a", data: "a" });
  function sendMail(): never {
    throw new Error("no\nmail", { cause: new RangeError("no stamps") });
  }
  const warned = new AbortController();
  const worker = new Client(address, { logger: { warn: (message) => warned.abort(message) } });
  await worker.consume("mailer", { start: "first" }, sendMail, { signal: warned.signal });
  assert.match(String(warned.signal.reason), /at "a": Error: no mail\n.*sendMail.*caused by RangeError: no stamps/s);
});

await test("a thrown object shows its fields, but no credentials", () => {
  const cycle: Record<string, unknown> = {};
  cycle.next = cycle;
  const cases: [unknown, string][] = [
    [{ amount: 7n, message: "card declined", code: 402, stack: null }, '{code: 402, message: "card declined", amount: 7}'],
    [Object.assign(Object.create(null), { errors: [{ field: "zip" }] }), '{errors: [{field: "zip"}]}'],
    [runInNewContext("({ code: 1 })"), "{code: 1}"],
    [new Response("", { status: 502, statusText: "Bad Gateway" }), '{status: 502, statusText: "Bad Gateway"}'],
    [{ status: 401, sent: { headers: { a: "b" }, apiKey: "c" } }, "{status: 401, sent: {}}"],
    [{ url: "https://ann:pw@shop.example/pay?sig=1" }, '{url: "https://shop.example/pay"}'],
    [cycle, "{next: {next: {next: {...}}}}"],
    [new AggregateError([new Error("refused")]), "AggregateError [Error: refused]"],
    [{ toString: () => "its own" }, "its own"],
    [null, "null"],
  ];
  for (const [thrown, text] of cases) {
    assert.equal(describe(new Error("no mail", { cause: thrown })), `Error: no mail; caused by ${text}`);
    assert.equal(trace(thrown).split("\n")[0], text);
  }
});

await test("a binary megabyte is encoded and decoded faster than a callback can visit its bytes", () => {
  const leastCpuTime = (work: () => unknown): number => Math.min(...Array.from({ length: 5 }, () => {
    const before = process.cpuUsage();
    work();
    const { user, system } = process.cpuUsage(before);
    return user + system;
  }));
  const data = new Uint8Array(1_000_000).map((_, at) => at % 251);
  const roundTrip = (): Uint8Array => toBytes(undefined, (toWire({ data }) as { data_base64: string }).data_base64);
  assert.deepEqual(roundTrip(), data);
  assert.ok(leastCpuTime(roundTrip) < leastCpuTime(() => Array.from(data, (byte) => String.fromCharCode(byte))));
});

await test("dropped operations end a read at once if all nodes say so, and else at its timeout", async (t) => {
  const node = (status: number, body: object): Promise<string> =>
    listen(t, createServer((_, response) => void response.writeHead(status).end(JSON.stringify({ status, ...body }))));
  const dropping = await Promise.all([9, 5].map((first) => node(410, { reason: "OUT_OF_RANGE", first_index: first, detail: `from ${first}` })));
  const silent = await node(502, {});
  for (const [client, message] of [
    [new Client(dropping), /from 5/],
    [new Client([...dropping, silent], { timeout: 1_000, logger: { warn: () => undefined } }), new RegExp(`: http://${silent} did not answer.*index 5`)],
  ] as const) {
    await assert.rejects(client.read({}), { reason: "OUT_OF_RANGE", message });
    await assert.rejects(client.follow({})[Symbol.asyncIterator]().next(), { reason: "OUT_OF_RANGE", message });
  }
});

await test("a filter that is too long for a URL is refused with its cause", PATIENCE, async (t) => {
  const server = createServer((_, response) => void response.writeHead(431).end());
  const client = new Client(await listen(t, server), { logger });
  await assert.rejects(client.follow({}).next(), { reason: "INVALID_REQUEST", message: /use fewer subjects, prefixes or tags/ });
});

await test("a batch ends with a submission, also if the response breaks within one", PATIENCE, async (t) => {
  const event = (index: number, time: string, continues: boolean): string =>
    `id: ${index}\ndata: ${JSON.stringify({ index, time, data: "a", submission_continues: continues })}\n\n`;
  const responses: Record<string, string> = {
    "": event(1, "first", true) + event(3, "second", true),
    "1": event(3, "second", true) + event(4, "second", false) + event(6, "third", true),
    "4": event(6, "third", true) + "id: 7\nevent: position\ndata:\n\n",
    "7": event(8, "fourth", true),
  };
  const server = createServer(({ headers }, response) => void response.end(responses[String(headers["last-event-id"] ?? "")]));
  const client = new Client(await listen(t, server), { logger });
  const batches = [];
  for await (const { operations, resumeToken } of client.followBatches({ to: 8 })) {
    batches.push(`${operations.map(({ index }) => index).join()} then ${resumeToken}`);
  }
  assert.deepEqual(batches, ["1 then 1", "3,4 then 4", "6 then 7", "8 then 8"]);

  const single = client.follow({});
  assert.deepEqual([(await single.next()).value?.index, (await single.next()).value?.resumeToken], [1, "3"]);
  await single.return();
});
