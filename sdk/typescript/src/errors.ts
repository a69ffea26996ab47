/** A call has failed. The message is one line: what failed, where, and what to do next. `cause` has the error of `fetch`, if any. */
export class RaftlogError extends Error {
  override name = "RaftlogError";

  constructor(
    message: string,
    /** A reason of the cluster, such as `FORBIDDEN`; `TIMED_OUT` or `ABORTED` if the call was ended; empty if unknown. */
    readonly reason: string,
    /** The cluster's problem document, with fields such as `subject`, `index` and `first_index`. */
    readonly details: Readonly<Record<string, unknown>> = {},
    { cause }: { cause?: unknown } = {},
  ) {
    super(message, cause === undefined ? {} : { cause });
  }
}

/** A call needs operations that have expired. `skipExpired` lets `read` and `follow` pass over them. */
export class ExpiredError extends RaftlogError {
  override name = "ExpiredError";
  /** The last of them. Earlier operations of other subjects may be kept. */
  readonly expiredThrough = Number(this.details.expired_through);
}

/** An append has failed. */
export class AppendError extends RaftlogError {
  override name = "AppendError";

  constructor(
    cause: RaftlogError,
    /** Whether the operations are in the log. It is `yes` only with `wait`, and `details.first_index` then says where. */
    readonly appended: "no" | "unknown" | "yes",
    /** After `unknown`, it is safe to repeat the call with this key. Unless you have chosen it, only this SDK and that for Java know it. */
    readonly idempotencyKey: string,
  ) {
    const outcome = {
      no: "nothing was appended",
      unknown: "it may have been appended, so repeat it only with the idempotencyKey of this error",
      yes: "it is committed, so do not append it again",
    };
    super(`${cause.message}; ${outcome[appended]}`, cause.reason, cause.details, { cause: cause.cause });
  }
}

/** A handler throws this if another attempt cannot help. The queue waits for `raftctl consumer retry` or `drop`. */
export class ParkError extends Error {
  override name = "ParkError";
}

/** A handler throws this to get its operation again after `delay` milliseconds, at most an hour, in place of the backoff. */
export class RetryAfterError extends Error {
  override name = "RetryAfterError";

  constructor(
    readonly delay: number,
    message: string,
    options?: { cause?: unknown },
  ) {
    super(message, options);
  }
}

/** A handler throws this to get its operation again after `delay` milliseconds, at most 24 hours. It counts no attempt. */
export class PostponeError extends Error {
  override name = "PostponeError";

  constructor(
    readonly delay: number,
    message = "",
  ) {
    super(message);
    // Such as Number() of a date in Retry-After. Without a delay and a limit on attempts, the handler would run in a loop.
    if (typeof delay !== "number" || Number.isNaN(delay)) throw new RangeError("the delay of a postponement is a number of milliseconds");
  }
}
