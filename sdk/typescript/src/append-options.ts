// The options of an append, which both the append and the checks of its arguments read.

import type { Condition } from "./filter.js";
import type { CallOptions } from "./options.js";

export interface AppendOptions extends CallOptions {
  /** Append only if no operation with each subject has a higher index, usually `searchedThrough` of a read. 0: if it was never used. */
  unchangedSince?: Record<string, number>;
  /** Like `unchangedSince`, for any filter: `[{ tags: [["course:1"]], unchangedSince: searchedThrough }]`. All have to hold. */
  conditions?: readonly Condition[];
  /** Makes it safe to repeat the call, also in another process: 1 to 256 characters of printable ASCII. */
  idempotencyKey?: string;
  /** Also wait until the operations are executed, and return their results. */
  wait?: boolean;
}
