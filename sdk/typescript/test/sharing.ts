// What each caller keeps for itself when concurrent calls share requests.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";

import { AppendError, Client, type ClientOptions } from "../src/index.js";
import { startDevServer } from "../src/testing.js";

const NUMBERS = Array.from({ length: 40 }, (_, number) => number);

interface Seen {
  path: string;
  init: RequestInit;
}

/** A client whose requests reach the node without TLS, although it may have a token. */
function observed(address: string, observe: (seen: Seen) => unknown, options: ClientOptions = {}): Client {
  const observing = async (url: string, init: RequestInit): Promise<Response> => {
    const { pathname: path, search } = new URL(url);
    const headers = new Headers(init.headers);
    headers.delete("authorization");
    const response = await fetch(`http://${address.replace("http://", "")}${path}${search}`, { ...init, headers });
    await observe({ path, init });
    return response;
  };
  return new Client("https://node", { ...options, fetch: observing });
}

await test("with raftctl dev", async (t) => {
  const { client, address, stop } = await startDevServer();
  t.after(stop);

  await t.test("more appends than a session has sequences are appended once each", async () => {
    const appended = await Promise.all(Array.from({ length: 3_000 }, (_, number) => client.append({ subject: "burst", data: `${number}` })));
    const { operations } = await client.read({ subjects: ["burst"] });
    const dataAt = new Map(operations.map(({ index, text }) => [index, text]));
    assert.deepEqual(appended.map(({ firstIndex }) => dataAt.get(firstIndex)), appended.map((_, number) => `${number}`));
    assert.equal(operations.length, appended.length);
  });

  await t.test("long binary data travel as they are, also if the caller changes them meanwhile", async () => {
    const sizes = [2, 2_000, 3_000, 900_000];
    const dataOf = (size: number): Uint8Array => new Uint8Array(size).map((_, at) => 255 - (at % 256));
    let sent = 0;
    const counting = observed(address, ({ init }) => (sent += (init.body as string | undefined)?.length ?? 0));
    await Promise.all(sizes.map((size) => {
      const data = dataOf(size);
      const appended = counting.append({ subject: `bytes/${size}`, data });
      data.fill(0);
      return appended;
    }));
    assert.ok(sent < 910_000, `${sent}`);
    const histories = await Promise.all(sizes.map((size) => counting.read({ subjects: [`bytes/${size}`] })));
    assert.deepEqual(histories.map(({ operations }) => operations[0]?.data), sizes.map(dataOf));
  });

  await t.test("a read keeps its filter if the caller changes the list meanwhile", async () => {
    await client.append([{ subject: "asked", data: "a" }, { subject: "other", data: "b" }]);
    const subjects = ["asked"];
    const read = observed(address, () => undefined).read({ subjects });
    subjects[0] = "other";
    assert.deepEqual((await read).operations.map(({ subject }) => subject), ["asked"]);
  });

  await t.test("a mistake fails only its own call", async () => {
    const appends = NUMBERS.map((number) => client.append({ subject: "mixed", data: number % 2 ? "\ufeffa" : (7 as never) }));
    const reads = NUMBERS.map((number) => client.read({ subjects: ["mixed"], from: [1, NaN, 1, -1][number % 4] }));
    const expected = [NUMBERS.map((number) => number % 2 === 1), NUMBERS.map((number) => number % 2 === 0)];
    const settled = await Promise.all([Promise.allSettled(appends), Promise.allSettled(reads)]);
    assert.deepEqual(settled.map((calls) => calls.map(({ status }) => status === "fulfilled")), expected);
    assert.equal((await client.read({ subjects: ["mixed"] })).operations[0]?.text, "\ufeffa");
  });

  await t.test("a request has the token of all its callers, and the context of none unless it has only one", async () => {
    const user = new AsyncLocalStorage<string>();
    for (const shareRequests of [true, false]) {
      const seen: (Seen & { context?: string })[] = [];
      const token = (): string => user.getStore() ?? "nobody";
      const shared = observed(address, (it) => seen.push({ ...it, context: user.getStore() }), { token, shareRequests });
      await Promise.all(NUMBERS.map((number) => user.run(`user-${number % 2}`, async () => {
        await shared.append({ subject: token(), data: "a" });
        await shared.read({ subjects: [token()] });
      })));
      const sizes = seen.filter(({ init }) => init.body).map(({ init, context }) => {
        const owner = new Headers(init.headers).get("authorization")?.replace("Bearer ", "");
        const users = (init.body as string).match(/user-\d/g) ?? [];
        assert.deepEqual([new Set(users), context], [new Set([owner]), users.length > 1 ? undefined : owner]);
        return users.length;
      });
      assert.equal(Math.max(...sizes) > 1, shareRequests);
    }
  });

  await t.test("a caller that gives up ends no other, and its key repeats its append in another client", async () => {
    const leaving = new AbortController();
    const shared = observed(address, ({ init }) => typeof init.body === "string" && init.body.includes('"leaves"') && leaving.abort());
    const operation = { subject: "leaving", data: "leaves" };
    const append = (): Promise<unknown> => shared.append({ subject: "leaving", data: "stays" });
    const calls = [append(), shared.append(operation, { signal: leaving.signal }).catch((error: unknown) => error), append(), append()];
    const [, error] = await Promise.all(calls);
    assert.ok(error instanceof AppendError);
    assert.deepEqual([error.reason, error.appended], ["ABORTED", "unknown"]);
    await Promise.all(Array.from({ length: 1_500 }, () => shared.append({ data: "later" })));
    const { firstIndex } = await client.append(operation, { idempotencyKey: error.idempotencyKey });
    const { operations } = await client.read({ subjects: ["leaving"] });
    assert.deepEqual([operations.length, operations.filter(({ text }) => text === "leaves").map(({ index }) => index)], [4, [firstIndex]]);
  });
});
