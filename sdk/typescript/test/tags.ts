// The ways of tags that the scenarios of all SDKs do not have.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../src/index.js";
import { startDevServer } from "../src/testing.js";

await test("tags that would be lost, or would select more, are refused before anything is sent", async () => {
  const client = new Client("a:1", { fetch: () => assert.fail("a request was sent"), timeout: 50 });
  const filters = [...["a", ["a"], [], [[]], [[""]], [["a,b"]], [[undefined]]].map((tags) => ({ tags })), { tag: "a" }, { subjects: [], tags: [["a"]] }];
  const invalid = { reason: "INVALID_REQUEST", appended: "no" };
  for (const filter of filters as object[]) {
    await assert.rejects(client.read(filter), TypeError, JSON.stringify(filter));
    await assert.rejects(client.append({ data: "x" }, { conditions: [{ ...filter, unchangedSince: 0 }] }), invalid, JSON.stringify(filter));
  }
  await assert.rejects(client.read({ subjects: ["a"] }, { tags: [["a"]] } as never), /tags would be ignored/);
  const condition = { tags: [["a"]], unchangedSince: 0 };
  for (const [operation, options] of [
    [{ tags: new Set(["a"]) }, {}],
    [{}, { tags: ["a"] }],
    [{ conditions: [condition] }, {}],
    [{}, { conditions: condition }],
    [{}, { conditions: [{ unchangedSince: 0 }] }],
    [{}, { conditions: [{ ...condition, all: true }] }],
  ] as [object, object][]) {
    await assert.rejects(client.append({ data: "x", ...operation }, options), invalid, JSON.stringify([operation, options]));
  }
});

await test("long data keep their tags, and reads by tags share a request", async (t) => {
  const { client, address, stop } = await startDevServer();
  t.after(stop);
  const tags = ["a +&ü", "b"];
  await client.append([{ subject: "x/1", data: new Uint8Array(2_000), tags }, { subject: "y/1", data: "x", tags: ["b"] }, { data: "x", tags: [] }]);
  const served: number[] = [];
  const counting = new Client(address, {
    fetch: async (url, init) => {
      const response = await fetch(url, init);
      if (url.includes("/v1/operations")) served.push(response.status);
      return response;
    },
  });
  const filters = [{ tags: [tags] }, { tags: [["b"]] }, { tags: [["b"]], prefixes: ["y/"] }, { tags: [["b", "c"]] }];
  const histories = await Promise.all(filters.map((filter) => counting.read(filter)));
  assert.deepEqual(histories.map(({ operations }) => operations.map((it) => it.tags)), [[tags], [tags, ["b"]], [["b"]], []]);
  assert.deepEqual(served, [200], "only the first is sent alone");
});
