// A command reads, lets a function decide, and appends on the condition that nothing it has read has changed.

import type { Appended } from "./append.js";
import type { AppendOptions } from "./append-options.js";
import { now } from "./clock.js";
import { attemptMin, sleep } from "./cluster.js";
import { AppendError, ExpiredError, RaftlogError } from "./errors.js";
import { copyFilter, type Filter, isFiltered, onlySubject } from "./filter.js";
import type { NewOperation, Operation } from "./operation.js";
import type { CallOptions } from "./options.js";
import { checkFilter, type History, type Selection } from "./read.js";

type Decision = NewOperation | readonly NewOperation[];

/** Gets all selected operations in their order, and returns those to append, or `[]`. It runs again after a conflict, so it should have no effects. */
export type Decider = (operations: Operation[]) => Decision | PromiseLike<Decision>;

/** The time limit counts for the whole command, with all its attempts. */
export interface CommandOptions extends Omit<AppendOptions, "unchangedSince" | "conditions"> {
  /** By default 64. */
  maxAttempts?: number;
}

export interface CommandResult {
  /** The operations that were appended. */
  operations: NewOperation[];
  /** Null if the function has returned none. */
  appended: Appended | null;
  /** The operations from which it has decided last. */
  seen: Operation[];
}

/** The calls of a client that a command makes. */
interface Log {
  read(selection: Selection, options: CallOptions): Promise<History>;
  append(operations: readonly NewOperation[], options: AppendOptions): Promise<Appended>;
}

const DEFAULT_ATTEMPTS = 64;
const FIRST_BACKOFF = 2;
const BACKOFF_MAX = 250;
const CONFLICTS = ["CONDITION_FAILED", "CONDITION_TOO_OLD"];
const TOO_SLOW = "cannot run the command in time: its read and its function took too long, so raise timeout; nothing was appended";

function toFilter(target: string | Filter, options: CommandOptions): Filter {
  if (typeof target === "string") return { subjects: [target] };
  checkFilter(target, options);
  if (!isFiltered(target)) throw new TypeError("the filter of a command is empty: give a subject, a prefix or tags, or append with a condition on all");
  const range = (["from", "to", "since", "until", "last"] as const).find((name) => (target as Selection)[name] !== undefined);
  if (range) throw new TypeError(`${range} would be ignored: a command reads all operations of its filter`);
  return copyFilter(target);
}

function toOperations(decision: Decision, subject: string | undefined): NewOperation[] {
  return [decision].flat().map((operation) => {
    if (operation?.data === undefined) throw new TypeError("the function of a command has to return operations with data, or [] to append nothing");
    const { data, headers, tags } = operation;
    // With the other keys, `append` still finds a misplaced option.
    return operation.subject || subject === undefined ? operation : { ...operation, data, headers, tags, subject };
  });
}

async function readAfter(seen: History | undefined, log: Log, filter: Filter, options: CallOptions): Promise<History> {
  if (!seen) return log.read(filter, options);
  const { operations, searchedThrough, ...expiry } = seen;
  const news = await log.read({ ...filter, ...expiry, from: searchedThrough + 1 }, options);
  return { ...news, operations: operations.concat(news.operations) };
}

/** After an unknown outcome, another attempt could append a second time. */
function isConflict(error: unknown): error is AppendError {
  return error instanceof AppendError && error.appended === "no" && CONFLICTS.includes(error.reason);
}

export async function command(log: Log, target: string | Filter, decide: Decider, options: CommandOptions, timeout: number): Promise<CommandResult> {
  const { maxAttempts = DEFAULT_ATTEMPTS, signal } = options;
  const filter = toFilter(target, options);
  if (!Number.isInteger(maxAttempts) || maxAttempts < 1) throw new RangeError("maxAttempts is a whole number, and at least 1");
  const { unchangedSince, conditions } = options as AppendOptions;
  if (unchangedSince !== undefined || conditions !== undefined) throw new TypeError("a command makes its own condition: add to its filter instead");
  const deadline = now() + timeout;
  const lastStart = deadline - attemptMin(timeout);
  // Each page of a read gets the time that is left then.
  const inTime = {
    signal,
    get timeout(): number {
      return Math.max(deadline - now(), 0);
    },
  };
  let seen: History | undefined;
  let conflict: RaftlogError | undefined;
  for (let conflicts = 0; conflicts < maxAttempts; conflicts++) {
    if (conflict) {
      const backoff = Math.random() * Math.min(FIRST_BACKOFF * 2 ** (conflicts - 1), BACKOFF_MAX);
      if (now() + backoff >= lastStart) break;
      await sleep(backoff, signal);
    }
    try {
      seen = await readAfter(conflict?.reason === "CONDITION_FAILED" ? seen : undefined, log, filter, inTime);
    } catch (error) {
      if (!(error instanceof ExpiredError)) throw error;
      conflict = error;
      continue;
    }
    const operations = toOperations(await decide([...seen.operations]), onlySubject(filter));
    const decided = { operations, seen: seen.operations };
    if (operations.length === 0) return { ...decided, appended: null };
    if (now() >= lastStart) break;
    try {
      const condition = { ...filter, unchangedSince: seen.searchedThrough };
      return { ...decided, appended: await log.append(operations, { ...options, ...inTime, conditions: [condition] }) };
    } catch (error) {
      if (!isConflict(error)) throw error;
      conflict = error;
    }
  }
  throw conflict ?? new RaftlogError(TOO_SLOW, "TIMED_OUT");
}
