// The rules of a command, with a log that answers as it is told.

import assert from "node:assert/strict";
import { test } from "node:test";

import { command, type Decider } from "../src/command.js";
import { AppendError, type Condition, ExpiredError, type History, type Operation, RaftlogError, type Selection } from "../src/index.js";
import { fromWire } from "../src/operation.js";

const PATIENCE = 60_000;
const COURSE = { tags: [["course:1"]] };
const APPENDED = { firstIndex: 99, time: "", results: [] };
const enrol: Decider = () => ({ data: "enrolled" });

function history(indexes: number[], searchedThrough: number, expiry: Partial<History> = {}): History {
  const toOperation = (index: number): Operation => fromWire({ index, time: null, subject: "", headers: {}, submitter: "", data: "x" });
  return { operations: indexes.map(toOperation), searchedThrough, ...expiry };
}

function refused(reason: string, appended: AppendError["appended"] = "no"): AppendError {
  return new AppendError(new RaftlogError("refused", reason), appended, "key");
}

class ScriptedLog {
  readonly selections: Selection[] = [];
  readonly conditions: Condition[] = [];

  constructor(
    private readonly histories: (History | Error)[] = [],
    private readonly failures: Error[] = [],
  ) {}

  read(selection: Selection): Promise<History> {
    this.selections.push(selection);
    const next = this.histories.shift() ?? history([], 0);
    return next instanceof Error ? Promise.reject(next) : Promise.resolve(next);
  }

  append(_: unknown, { conditions = [] }: { conditions?: readonly Condition[] }): Promise<typeof APPENDED> {
    this.conditions.push(...conditions);
    const failure = this.failures.shift();
    return failure ? Promise.reject(failure) : Promise.resolve(APPENDED);
  }
}

await test("a command reads only what is new after a conflict, and all once that is too old or has expired", async () => {
  const expiry = { expiredThrough: 1, expiryChecksum: 7 };
  const histories = [history([2], 5, expiry), history([6], 8), history([6, 9], 10), new ExpiredError("", "OUT_OF_RANGE"), history([12], 13)];
  const log = new ScriptedLog(histories, ["CONDITION_FAILED", "CONDITION_TOO_OLD", "CONDITION_FAILED"].map((reason) => refused(reason)));
  const seen: number[][] = [];
  const result = await command(log, COURSE, (operations) => {
    // The function may change its argument.
    seen.push(operations.splice(0).map(({ index }) => index));
    return enrol(operations);
  }, {}, PATIENCE);
  assert.deepEqual(result, { operations: [{ data: "enrolled" }], appended: APPENDED, seen: history([12], 13).operations });
  assert.deepEqual(seen, [[2], [2, 6], [6, 9], [12]]);
  assert.deepEqual(log.selections, [COURSE, { ...COURSE, ...expiry, from: 6 }, COURSE, { ...COURSE, from: 11 }, COURSE]);
  assert.deepEqual(log.conditions, [5, 8, 10, 13].map((unchangedSince) => ({ ...COURSE, unchangedSince })));
});

await test("a command does not repeat an unknown outcome, another refusal, or its function's error", async () => {
  for (const failure of [refused("CONDITION_TOO_OLD", "unknown"), refused("TIMED_OUT", "unknown"), refused("FORBIDDEN")]) {
    await assert.rejects(command(new ScriptedLog([], [failure]), "a", enrol, {}, PATIENCE), (error) => error === failure);
  }
  for (const own of [refused("CONDITION_FAILED"), new ExpiredError("", "OUT_OF_RANGE")]) {
    const log = new ScriptedLog();
    await assert.rejects(command(log, "a", () => Promise.reject(own), {}, PATIENCE), (error) => error === own);
    assert.deepEqual([log.selections.length, log.conditions.length], [1, 0]);
  }
});

await test("a command ends with its last conflict at its limits", async () => {
  const conflicts = Array.from({ length: 1_000 }, () => refused("CONDITION_FAILED"));
  await assert.rejects(command(new ScriptedLog([], [...conflicts]), "a", enrol, { maxAttempts: 3 }, PATIENCE), (error) => error === conflicts[2]);
  await assert.rejects(command(new ScriptedLog([], conflicts), "a", enrol, { maxAttempts: 2_000 }, 500), { reason: "CONDITION_FAILED" });
  await assert.rejects(command(new ScriptedLog(), "a", enrol, {}, 0), { reason: "TIMED_OUT" });
});

await test("only a command on one subject gives it to operations without one", async () => {
  const decide: Decider = () => [{ data: "x" }, { data: "x", subject: "b" }];
  for (const [target, subject] of [["a", "a"], [{ subjects: ["a", "c"] }], [{ subjects: ["a"], prefixes: ["c/"] }]] as const) {
    const { operations } = await command(new ScriptedLog(), target, decide, {}, PATIENCE);
    assert.deepEqual(operations.map((it) => it.subject), [subject, "b"]);
  }
});

await test("a command refuses what it would have to ignore", async () => {
  const log = new ScriptedLog();
  for (const target of [{}, { subjects: [] }, { tags: [] }, { ...COURSE, last: 1 }]) {
    await assert.rejects(command(log, target, enrol, {}, PATIENCE), TypeError);
  }
  await assert.rejects(command(log, "a", enrol, { conditions: [] } as never, PATIENCE), /its own condition/);
  await assert.rejects(command(log, "a", enrol, { maxAttempts: 0 }, PATIENCE), RangeError);
  await assert.rejects(command(log, "a", () => undefined as never, {}, PATIENCE), /has to return/);
  assert.deepEqual(log.conditions, []);
});
