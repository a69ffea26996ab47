// A session belongs to one identity, and each new one may evict that of another client.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";

import { Client, type ClientOptions } from "../src/index.js";

const user = new AsyncLocalStorage<string>();
const token = (): string => user.getStore() ?? "nobody";

/** A node with access rules. It has one refusal for the subject "forbidden" and for the session of another identity. */
class GuardedNode {
  /** The identity of requests without a token. */
  certificate = (): string => "first";
  opened = 0;
  /** For each appended submission, its session or "key". */
  readonly appended: string[] = [];
  readonly #owners = new Map<string, string>();

  client(options: ClientOptions = {}): Client {
    return new Client("https://node", { ...options, fetch: (url, init) => Promise.resolve(this.#serve(url, init)) });
  }

  #serve(url: string, { headers, body }: RequestInit): Response {
    if (url.includes("/v1/sessions")) return Response.json({ client_id: `~${++this.opened}` });
    const identity = new Headers(headers).get("authorization") ?? this.certificate();
    const { client_id: id, submissions } = JSON.parse(body as string) as { client_id?: string; submissions: unknown[] };
    const isForeign = id !== undefined && (this.#owners.get(id) ?? identity) !== identity;
    if (isForeign || (body as string).includes('"forbidden"')) return Response.json({ reason: "FORBIDDEN", appended: "no" }, { status: 403 });
    if (id !== undefined) this.#owners.set(id, identity);
    return Response.json({ outcomes: submissions.map(() => ({ first_index: this.appended.push(id ?? "key") })) });
  }
}

function appendAs(client: Client, name: string, subject = "allowed"): Promise<unknown> {
  return user.run(name, () => client.append({ subject, data: "a" }));
}

/** Three identities keep appending at the same time. */
async function appendTogether(client: Client): Promise<void> {
  await Promise.all(["ann", "bob", "eve"].map(async (name) => {
    for (let count = 0; count < 20; count++) await appendAs(client, name);
  }));
}

await test("each token keeps a session of its own", async () => {
  for (const appendAll of [
    appendTogether,
    async (client: Client) => {
      for (let count = 0; count < 20; count++) for (const name of ["ann", "bob", "eve"]) await appendAs(client, name);
    },
  ]) {
    const node = new GuardedNode();
    await appendAll(node.client({ token }));
    assert.deepEqual([node.opened, node.appended.length, node.appended.includes("key")], [3, 60, false]);
  }
});

await test("a new token for every call opens few sessions", async () => {
  const node = new GuardedNode();
  const client = node.client({ token: () => crypto.randomUUID() });
  for (let round = 0; round < 2; round++) await Promise.all(Array.from({ length: 50 }, () => appendAs(client, "")));
  assert.deepEqual([node.opened, node.appended.length], [16, 100]);
});

await test("a forbidden subject leaves the session in use", async () => {
  const node = new GuardedNode();
  const client = node.client();
  for (let count = 0; count < 3; count++) {
    await appendAs(client, "ann");
    await assert.rejects(appendAs(client, "ann", "forbidden"), { reason: "FORBIDDEN", appended: "no" });
  }
  assert.deepEqual([node.opened, node.appended], [1, ["~1", "~1", "~1"]]);
});

await test("a changed certificate fails no append, and costs one session", async () => {
  const node = new GuardedNode();
  const client = node.client();
  await appendAs(client, "");
  node.certificate = () => "second";
  for (let count = 0; count < 3; count++) await appendAs(client, "");
  assert.deepEqual(node.appended, ["~1", "key", "~2", "~2"]);
});

await test("a fetch that chooses the identity of each call needs no session", async () => {
  const node = new GuardedNode();
  node.certificate = token;
  await appendTogether(node.client({ shareRequests: false }));
  assert.deepEqual([node.opened, node.appended.length], [0, 60]);
});
