// The scenarios of tests/processes/tests/main/sdk_scenarios that apply over HTTP: all but those about queries.
// The misbehaving server there speaks only gRPC.

import assert from "node:assert/strict";
import { once } from "node:events";

import type { CallResult, Call } from "./calls.js";
import { FORBIDDEN_SUBJECT, LONG_SUBJECT, type Nodes, type Trick } from "./server.js";

export interface Stage {
  nodes: Nodes;
  call: (call: Partial<Call>) => Promise<CallResult>;
}

const SHORT = 300;
const LOST: Trick = { appends: true, ends: "broken" };
const NO_LEADER: Trick = { status: 503, reason: "NO_LEADER" };
const BUSY: Trick = { status: 429, reason: "BACKPRESSURE" };
const TEN = Array.from({ length: 10 }, (_, before) => (before % 2 ? "even/1" : "odd/1"));
const FINAL = {
  DISK_FULL: 503,
  FEATURE_UNAVAILABLE: 503,
  INVALID_OPERATION: 400,
  UNAUTHENTICATED: 401,
  FORBIDDEN: 403,
  NOT_APPLICABLE: 409,
  CONDITION_TOO_OLD: 410,
  CONDITION_FAILED: 412,
  IDEMPOTENCY_KEY_REUSED: 422,
};

const append = (data: string, more: Partial<Call> = {}): Partial<Call> => ({ call: "append", operations: [{ data }], ...more });
const load = (subject: string, more: Partial<Call> = {}): Partial<Call> => ({ call: "read", subjects: [subject], ...more });
const indexes = (answer: CallResult): unknown => (answer.operations as CallResult[] | undefined)?.map((it) => it.index) ?? answer;

/** Checks that the answer has these fields. It may have others. */
function has(answer: CallResult, expected: CallResult): void {
  assert.deepEqual(answer, { ...answer, ...expected });
}

async function isAppendedOnce({ nodes, call }: Stage, tricks: Trick[]): Promise<void> {
  nodes.begin(tricks);
  has(await call(append("a")), { first_index: 1 });
  assert.deepEqual([nodes.log.length, nodes.next], [1, []]);
}

/** Returns the key of an append of "a" that is in the log, and whose outcome is unknown. */
async function loseAppend({ nodes, call }: Stage): Promise<string> {
  nodes.begin([LOST, { status: 401 }]);
  const answer = await call(append("a"));
  has(answer, { appended: "unknown" });
  return String(answer.idempotency_key);
}

/** Makes the calls while the nodes hold back their responses, until a request has several items. */
async function together({ nodes, call }: Stage, calls: Partial<Call>[]): Promise<CallResult[]> {
  const shared = Promise.withResolvers<void>();
  nodes.held = shared.promise;
  const answers = Promise.all(calls.map(call));
  while (!nodes.sizes.some((size) => size > 1)) await once(nodes.arrivals, "request");
  shared.resolve();
  return answers;
}

export const scenarios: Record<string, (stage: Stage) => Promise<void>> = {
  async "subjects, headers, conditions and results arrive"({ nodes, call }) {
    nodes.begin();
    const first = { data: "a", subject: "größe/1", headers: { k: "v" } };
    const both = append("", { wait: true, conditions: [{ subject: "größe/1", unchanged_since: 0 }], operations: [first, { data: "silent" }] });
    has(await call(both), { first_index: 1, results: ["did a", null] });
    has(await call(both), { error: "CONDITION_FAILED", appended: "no", subject: "größe/1", index: 1 });
    assert.deepEqual(nodes.log, [{ ...first, index: 1 }, { data: "silent", index: 2 }]);
  },

  async "final refusals are not retried, and most say nothing about an earlier attempt"({ nodes, call }) {
    for (const [reason, status] of Object.entries(FINAL)) {
      for (const isOfItems of [false, true]) {
        nodes.begin([], { status, reason, isOfItems });
        has(await call(append("a")), { error: reason, appended: "no" });
        // The session may belong to another identity, so the client tries a key.
        assert.equal(nodes.requests, reason === "FORBIDDEN" ? 2 : 1);
      }
    }
    for (const [reason, status] of Object.entries(FINAL)) {
      nodes.begin([{ ends: "broken" }], { status, reason });
      has(await call(append("a")), { error: reason, appended: [412, 422].includes(status) ? "no" : "unknown" });
    }
  },

  async "other failures are retried, with one copy"(stage) {
    const uncertain = ["LEADERSHIP_LOST", "STOPPING", "OF_A_LATER_VERSION"].map((reason): Trick => ({ status: 504, reason, appended: "unknown" }));
    for (const trick of [...uncertain, { status: 502 }, { ends: "early" } as const]) await isAppendedOnce(stage, [{ ...trick, appends: true }]);
    await isAppendedOnce(stage, [LOST, NO_LEADER, BUSY, LOST]);
    await isAppendedOnce(stage, [{ ...uncertain[0], isOfItems: true }, { ...BUSY, isOfItems: true }]);
  },

  async "a silent node is left"(stage) {
    await isAppendedOnce(stage, [{ appends: true, ends: "never" }]);
  },

  async "a retry does not conflict with its own first attempt"({ nodes, call }) {
    nodes.begin([LOST]);
    const conditional = append("", { operations: [{ data: "a", subject: "s" }], conditions: [{ subject: "s", unchanged_since: 0 }] });
    has(await call(conditional), { first_index: 1 });
  },

  async "the time ends after a lost response"({ nodes, call }) {
    for (const trick of [LOST, { appends: true, ends: "never" } as const, { appends: true, status: 502 }]) {
      nodes.begin([trick], NO_LEADER);
      // On a busy host, the time can end before the first attempt.
      while (nodes.log.length === 0) {
        const answer = await call(append("a", { timeout_ms: SHORT }));
        if (nodes.log.length > 0) has(answer, { error: "TIMED_OUT", appended: "unknown" });
      }
    }
  },

  async "a node that is cut off is left"({ nodes, call }) {
    for (const node of [1, 2]) {
      for (const [request, expected] of [[append("a"), { first_index: 11 }], [{ call: "read", subjects: ["none"] }, { searched_through: 10 }]]) {
        nodes.begin([], undefined, TEN);
        nodes.isolated = node;
        has(await call(request as Partial<Call>), expected as CallResult);
      }
    }
  },

  async "a commit is reported, whatever becomes of its execution"({ nodes, call }) {
    const waiting = append("a", { wait: true });
    nodes.begin([{ cause: "timeout" }]);
    has(await call(waiting), { first_index: 1, results: ["did a"] });
    for (const cause of ["skipped", "parked", "dropped"]) {
      nodes.begin([], { cause });
      has(await call(waiting), { error: "NOT_EXECUTED", appended: "yes", first_index: 1, cause });
      assert.equal(nodes.requests, 1);
    }
    nodes.begin([{ cause: "timeout" }, { status: 403, reason: "FORBIDDEN" }]);
    has(await call(waiting), { appended: "yes", first_index: 1 });
  },

  async "concurrent appends share requests, need no keys, and are appended once each"(stage) {
    const { nodes } = stage;
    const data = Array.from({ length: 100 }, (_, number) => `n${number}`);
    for (const tricks of [[], [{}, LOST, BUSY, LOST]]) {
      nodes.begin(tricks, undefined, ["s"]);
      const conflict = append("x", { conditions: [{ subject: "s", unchanged_since: 0 }] });
      const key = crypto.randomUUID();
      const answers = await together(stage, [...data.map((it) => append(it)), conflict, append("keyed", { idempotency_key: key })]);
      assert.deepEqual(answers.map((it) => it.error ?? nodes.log[Number(it.first_index) - 1]?.data), [...data, "CONDITION_FAILED", "keyed"]);
      assert.deepEqual([nodes.log.length, new Set(nodes.keys)], [data.length + 2, new Set([key])]);
    }
  },

  async "an expired session is replaced, unless an attempt may be in it"(stage) {
    const { nodes, call } = stage;
    await isAppendedOnce(stage, []);
    nodes.sessions.clear();
    await isAppendedOnce(stage, []);
    nodes.begin([LOST]);
    nodes.arrivals.once("request", () => nodes.sessions.clear());
    const unknown = await call(append("a"));
    has(unknown, { error: "SESSION_EXPIRED", appended: "unknown" });
    has(await call(append("a", { idempotency_key: String(unknown.idempotency_key) })), { appended: "unknown" });
    has(await call(append("b")), { first_index: 2 });
  },

  async "the key of an error repeats its append, also after later ones"(stage) {
    const { nodes, call } = stage;
    const key = await loseAppend(stage);
    for (const index of [2, 3]) has(await call(append("b")), { first_index: index });
    has(await call(append("a", { idempotency_key: key })), { first_index: 1 });
    nodes.begin([{ status: 401 }]);
    const refused = await call(append("a"));
    has(await call(append("b")), { first_index: 1 });
    has(await call(append("a", { idempotency_key: String(refused.idempotency_key) })), { first_index: 2 });
  },

  async "concurrent loads share requests, and each gets its own outcome"(stage) {
    const subjects = Array.from({ length: 100 }, (_, number) => `s/${number}`);
    subjects.splice(10, 2, LONG_SUBJECT, FORBIDDEN_SUBJECT);
    stage.nodes.begin([], undefined, subjects);
    const answers = await together(stage, subjects.map((it) => load(it)));
    const expected = subjects.map((it, before) => (it === FORBIDDEN_SUBJECT ? "FORBIDDEN" : [[before + 1], subjects.length]));
    assert.deepEqual(answers.map((it) => it.error ?? [indexes(it), it.searched_through]), expected);
  },

  async "a load joins no request that was sent, and another's timeout does not end it"({ nodes, call }) {
    nodes.begin([], undefined, ["s"]);
    const released = Promise.withResolvers<void>();
    nodes.held = released.promise;
    const earlier = call(load("s"));
    await once(nodes.arrivals, "request");
    nodes.log.push({ index: 2, subject: "s", data: "b" });
    const later = [call(load("s")), call(load("s"))];
    has(await call(load("s", { timeout_ms: SHORT })), { error: "TIMED_OUT" });
    released.resolve();
    assert.deepEqual((await Promise.all(later)).map(indexes), [[1, 2], [1, 2]]);
    // On a busy host, it may have been repeated.
    assert.ok((await earlier).operations);
  },

  async "reads and watches continue after a break"({ nodes, call }) {
    const breaks: Trick[] = [{ after: 1, ends: "broken" }, BUSY, { ...NO_LEADER, after: 1 }, { after: 1, ends: "early" }, { status: 502 }];
    const filters: [Partial<Call>, number[]][] = [
      [{ from: 4 }, [4, 5, 6, 7, 8, 9, 10]],
      [{ subjects: ["odd/1"] }, [1, 3, 5, 7, 9]],
      [{ prefixes: ["ev"], subjects: ["none"] }, [2, 4, 6, 8, 10]],
    ];
    for (const [filter, expected] of filters) {
      nodes.begin([{}, ...breaks], undefined, TEN);
      const answer = await call({ call: "read", ...filter });
      assert.deepEqual([indexes(answer), answer.searched_through], [expected, 10]);
      nodes.begin(breaks, undefined, TEN);
      assert.deepEqual(indexes(await call({ call: "watch", count: expected.length, ...filter })), expected);
    }
  },

  async "reads and watches end at a refusal, after they have asked all nodes for dropped operations"({ nodes, call }) {
    for (const name of ["read", "watch"]) {
      const odd = { call: name, subjects: ["odd/1"], count: 5 };
      nodes.begin([{ status: 410, reason: "OUT_OF_RANGE" }], undefined, TEN);
      assert.deepEqual(indexes(await call(odd)), [1, 3, 5, 7, 9]);
      const dropped: Trick = { status: 410, reason: "OUT_OF_RANGE" };
      const restarting: Trick = { status: 502 };
      nodes.begin([dropped, restarting, dropped, restarting], undefined, TEN);
      assert.deepEqual(indexes(await call(odd)), [1, 3, 5, 7, 9]);
      for (const [reason, status] of Object.entries({ OTHER_PAST: 410, FORBIDDEN: 403, UNAUTHENTICATED: 401 })) {
        nodes.begin([{ status, reason, after: 1 }], { status, reason }, TEN);
        has(await call(odd), { error: reason });
      }
    }
  },

  async "a worker outlasts failures, and ends at a refusal"({ nodes, call }) {
    const passing: Trick[] = [{ ends: "broken" }, NO_LEADER, BUSY, { status: 400, reason: "A_LATER_REASON" }, { status: 410, reason: "OUT_OF_RANGE" }];
    passing.push({ status: 401 }, { status: 403 });
    for (const [reason, status] of Object.entries({ FORBIDDEN: 403, FEATURE_UNAVAILABLE: 503 })) {
      nodes.begin(passing.splice(0), { status, reason });
      has(await call({ call: "consume", name: "refused", concurrency: 1 }), { error: reason });
      assert.deepEqual(nodes.next, []);
    }
  },

  // It is the last, because a client remembers that routes are missing.
  async "without the routes for shared requests, only an append that may be in its session waits for them"(stage) {
    const { nodes, call } = stage;
    nodes.begin([LOST]);
    let refusals = 0;
    nodes.lacksRoutes = () => nodes.log.length > 0 && ++refusals <= 2;
    has(await call(append("a")), { first_index: 1 });
    assert.deepEqual([nodes.log.length, nodes.keys], [1, []]);

    nodes.lacksRoutes = () => true;
    await isAppendedOnce(stage, [LOST]);
    has(await call(append("a", { idempotency_key: await loseAppend(stage) })), { first_index: 1 });
    nodes.begin([], undefined, ["s"]);
    const answers = await Promise.all(Array.from({ length: 50 }, () => call(load("s"))));
    assert.deepEqual(answers.map(indexes), answers.map(() => [1]));
  },
};
