// The scenarios of tests/processes/tests/main/sdk_scenarios that apply over HTTP: all but those about sessions, shared requests and
// queries. The misbehaving server there speaks only gRPC.

import assert from "node:assert/strict";

import type { CallResult, Call } from "./calls.js";
import type { Nodes, Trick } from "./server.js";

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
      nodes.begin([], { status, reason });
      has(await call(append("a")), { error: reason, appended: "no" });
      assert.equal(nodes.requests, 1);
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

  async "concurrent calls are appended once each"({ nodes, call }) {
    nodes.begin([LOST, BUSY, LOST]);
    const data = Array.from({ length: 20 }, (_, number) => `n${number}`);
    const answers = await Promise.all(data.map((it) => call(append(it))));
    assert.deepEqual(answers.map((answer) => nodes.log[Number(answer.first_index) - 1]?.data), data);
    assert.equal(nodes.log.length, data.length);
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
};
