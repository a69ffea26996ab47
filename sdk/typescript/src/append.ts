// All attempts of an append have one idempotency key, so the cluster appends it at most once.

import type { AppendOptions } from "./append-options.js";
import { Attempts, type Cluster, type Request } from "./cluster.js";
import { AppendError, RaftlogError } from "./errors.js";
import { Failure } from "./failure.js";
import { appendMistake } from "./mistakes.js";
import { type NewOperation, toBytes, toWire } from "./operation.js";
import type { Traces } from "./traces.js";

export interface Appended {
  /** The index of the first operation. The others follow it. */
  firstIndex: number;
  time: string;
  /** With `wait`, the result of each operation, or null if it has none. */
  results: (Uint8Array | null)[];
}

/** The answer to an append in the HTTP API. */
export interface WireAppended {
  first_index: number;
  time: string;
  due_time?: string;
  cancelled?: boolean;
  executed?: boolean;
  cause?: string;
  detail?: string;
  results?: ({ result?: string; result_base64?: string } | null)[];
}

/** The leader finds a repeated key before it refuses for these reasons. Others say nothing about an earlier attempt. */
const CONCLUSIVE = ["CONDITION_FAILED", "IDEMPOTENCY_KEY_REUSED"];

/** `crypto.randomUUID` is missing on pages without TLS. */
function randomKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function toAppended(response: WireAppended): Appended {
  const results = (response.results ?? []).map((it) => it && toBytes(it.result, it.result_base64));
  return { firstIndex: response.first_index, time: response.time, results };
}

export async function append(
  cluster: Cluster,
  traces: Traces,
  operations: readonly NewOperation[],
  options: AppendOptions,
  surplus: unknown[],
): Promise<WireAppended> {
  const { idempotencyKey: key = randomKey(), unchangedSince = {}, wait = false } = options;
  const invalid = (problem: string) => new AppendError(new RaftlogError(`cannot append: ${problem}`, "INVALID_REQUEST"), "no", key);
  if (!/^[ -~]{1,256}$/.test(key)) throw invalid("the idempotency key is not 1 to 256 characters of printable ASCII");
  const mistake = appendMistake(operations, options, surplus);
  if (mistake) throw invalid(mistake);
  // JSON would leave out an index that is undefined. The node refuses null.
  const conditions = Object.entries(unchangedSince).map(([subject, index]) => ({ subject, unchanged_since: index ?? null }));
  const request: Request = {
    action: "append",
    method: "POST",
    path: "/v1/submissions",
    // The node says that the operations are committed before the client leaves it as silent.
    query: wait ? { wait: "executed", timeout: "2s" } : {},
    headers: { "content-type": "application/json", "idempotency-key": JSON.stringify(key) },
    body: JSON.stringify({ operations: traces.attach(operations).map(toWire), conditions }),
  };
  const attempts = new Attempts(cluster);
  let committed: WireAppended | undefined;
  const check = (answer: WireAppended): boolean => {
    if (typeof answer.first_index !== "number") return false;
    committed = answer;
    if (!wait || answer.executed) return true;
    throw Object.assign(new Failure(answer.detail ?? "", "NOT_EXECUTED"), { isFinal: answer.cause !== "timeout" });
  };
  try {
    return await cluster.call(request, { timeout: options.timeout, signal: options.signal }, check, attempts);
  } catch (error) {
    if (!(error instanceof RaftlogError)) throw error;
    if (committed) throw new AppendError(new RaftlogError(error.message, "NOT_EXECUTED", { ...committed }, { cause: error.cause }), "yes", key);
    throw new AppendError(error, attempts.isUncertain && !CONCLUSIVE.includes(error.reason) ? "unknown" : "no", key);
  }
}
