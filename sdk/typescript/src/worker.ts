// One call of `consume`. It has at most one pull and one request with acknowledgements in flight, and each takes all that is due. A lease
// takes a slot until its acknowledgement is in a request, so a worker that cannot acknowledge stops pulling.

import * as clock from "./clock.js";
import { aborted, Attempts, type Cluster, DELAY_MAX, Limit, type Request, sleep } from "./cluster.js";
import { ParkError, RaftlogError, RetryAfterError } from "./errors.js";
import { fromWire, type Operation, type WireOperation } from "./operation.js";
import { checkFilter, type Filter } from "./read.js";
import { describe, trace } from "./thrown.js";

/** Durations are in milliseconds. If the consumer exists, `start` is ignored, and omitted settings stay. */
export interface ConsumerSettings extends Filter {
  start: "first" | "new" | { index: number } | { time: Date | string };
  /** With `subject`, the default, each subject is a queue. With `log`, all operations are one. */
  order?: "subject" | "log";
  leaseTimeout?: number;
  backoffMin?: number;
  backoffMax?: number;
  /** Park a queue after so many failed attempts; 0 means no limit. */
  maxAttempts?: number;
  /** Allows another filter than the consumer has. */
  update?: boolean;
}

export interface ConsumeOptions {
  /** How many queues are handled at a time; by default 16. */
  concurrency?: number;
  /** The most operations in a lease; by default 64. */
  leaseOperations?: number;
  /** Stops the worker. */
  signal?: AbortSignal;
}

export interface Delivery {
  operation: Operation;
  /** The key for deduplication. It is the same in every attempt, and after a restore. */
  id: string;
  /** 1, and one more for each failure. An operation can also come again as attempt 1, as after a change of leader. */
  attempt: number;
  /** Aborted when the worker stops or the lease is lost. A handler that then gives up has to throw. */
  signal: AbortSignal;
}

/** A handler that returns has acknowledged its operation. One that throws gets it again, except after a `ParkError`. */
export type Handler = (delivery: Delivery) => unknown;

interface Leased {
  token: string;
  subject: string;
  attempt: number;
  operations: (WireOperation & { id: string })[];
}

interface Ack {
  token: string;
  action: "ack" | "nack" | "park" | "release" | "extend";
  done_through: number;
  delay?: string;
  error?: string;
}

interface Lease extends Leased {
  doneThrough: number;
  /** When its timeout last began; undefined once it is lost. */
  renewed: number | undefined;
  cancel: AbortController;
  /** Settles when its handler has ended. */
  handled?: Promise<void>;
}

const COUNT_MAX = 1_024;
const PULL_WAIT = 20_000;
/** A lease is extended this many times within its timeout, so that one lost extension does not end it. */
const EXTENSIONS_PER_TIMEOUT = 3;
/** A handler is cancelled after this part of the timeout without an extension. The rest is its time to stop. */
const CANCEL_AT_PART_OF_TIMEOUT = 0.9;
/** The interval at which a worker with leases checks their timeouts. */
const TICK = 100;
/** After this time, a worker gives the rest of a lease back. So other queues get a slot, and a crash repeats little. */
const LEASE_USE_MAX = 1_000;
/** At a stop, the last pull stays open this long. Its answer may be on its way, and those leases would have to expire. */
const LAST_PULL_WAIT = 250;
const LAST_ACKS_WAIT = 5_000;
/** The cluster refuses a whole request for one longer delay, and keeps no more of an error. */
const HOUR = 3_600_000;
const ERROR_BYTES_MAX = 1_024;
const UNITS: Record<string, number> = { ms: 1, s: 1_000, m: 60_000, h: HOUR };
const NOT_A_GENERATOR = "the handler makes a generator, whose code would never run: remove its * and its yield";
const FINAL_REASONS = [
  "NO_SUCH_CONSUMER",
  "CONSUMER_DIFFERS",
  "TOO_MANY_CONSUMERS",
  "FORBIDDEN",
  "UNAUTHENTICATED",
  "INVALID_REQUEST",
  "FEATURE_UNAVAILABLE",
];

function duration(milliseconds: number | undefined): string | undefined {
  return milliseconds === undefined ? undefined : `${Math.round(milliseconds)}ms`;
}

function lose(lease: Lease): void {
  lease.renewed = undefined;
  lease.cancel.abort();
}

/** Whether it is a generator, or a function that makes one. */
function isGenerator(value: unknown): boolean {
  return /^\[object (Async)?Generator(Function)?]$/.test(Object.prototype.toString.call(value));
}

export class Worker {
  readonly #leases = new Set<Lease>();
  /** The latest lease of each queue. */
  readonly #latest = new Map<string, Lease>();
  readonly #ended: Ack[] = [];
  /** Ends the requests in flight. */
  readonly #closed = new AbortController();
  #leaseTimeout = 0;
  #isPulling = false;
  #isAcknowledging = false;
  #isStopping = false;
  #failure: { error: unknown } | undefined;
  /** When the stop came, a handler ended, or an answer arrived, whichever was last. */
  #active = 0;
  #pause = new Limit(undefined);

  constructor(
    private readonly cluster: Cluster,
    private readonly name: string,
    private readonly handler: Handler,
  ) {}

  async run(settings: ConsumerSettings, options: ConsumeOptions): Promise<void> {
    const { concurrency = 16, leaseOperations = 64, signal } = options;
    if (![concurrency, leaseOperations].every((count) => Number.isInteger(count) && count >= 1 && count <= COUNT_MAX)) {
      throw new RangeError(`concurrency and leaseOperations are 1 to ${COUNT_MAX}`);
    }
    checkFilter(settings, options);
    if (typeof this.handler !== "function") throw new TypeError("the handler is not a function: call consume(name, settings, handler, options)");
    if (isGenerator(this.handler)) throw new TypeError(NOT_A_GENERATOR);
    try {
      await this.#declare(settings, signal);
    } catch (error) {
      if (signal?.aborted) return;
      throw error;
    }
    signal?.addEventListener("abort", this.#stop);
    if (signal?.aborted) this.#stop();
    while (this.#step(concurrency, leaseOperations)) {
      this.#pause = new Limit(undefined).set(this.#leases.size > 0 || this.#isStopping ? TICK : Infinity);
      await aborted(this.#pause.signal);
    }
    signal?.removeEventListener("abort", this.#stop);
    const failure = this.#failure;
    this.#closed.abort();
    if (!failure) return;
    const { error } = failure;
    // The stack of a request in the background does not have the caller.
    throw error instanceof RaftlogError ? new RaftlogError(error.message, error.reason, error.details, { cause: error }) : error;
  }

  /** Does all that is due. Returns whether the worker goes on. */
  #step(concurrency: number, leaseOperations: number): boolean {
    const now = clock.now();
    const extending: Lease[] = [];
    for (const lease of this.#leases) {
      const age = now - (lease.renewed ?? now);
      // Another worker may get its operations soon.
      if (age >= CANCEL_AT_PART_OF_TIMEOUT * this.#leaseTimeout) lose(lease);
      else if (age >= this.#leaseTimeout / EXTENSIONS_PER_TIMEOUT) extending.push(lease);
    }
    if (!this.#isAcknowledging && this.#ended.length + extending.length > 0) {
      this.#isAcknowledging = true;
      this.#watch(this.#acknowledge(extending, now), () => (this.#isAcknowledging = false));
    }
    const free = concurrency - this.#leases.size - this.#ended.length;
    if (!this.#isPulling && !this.#isStopping && free > 0) {
      this.#isPulling = true;
      this.#watch(this.#pull(free, leaseOperations), () => (this.#isPulling = false));
    }
    if (!this.#isStopping || this.#leases.size > 0) return true;
    if (!this.#isAcknowledging) return this.#isPulling && now - this.#active < LAST_PULL_WAIT;
    if (now - this.#active < LAST_ACKS_WAIT) return true;
    this.cluster.logger.warn(`the last acknowledgements for ${this.name} got no answer, so their operations may come again`);
    return false;
  }

  readonly #stop = (): void => {
    this.#isStopping = true;
    for (const lease of this.#leases) lease.cancel.abort();
    this.#wake();
  };

  readonly #fail = (error: unknown): void => {
    this.#failure ??= { error };
    this.#stop();
  };

  #wake(): void {
    this.#active = clock.now();
    this.#pause.end();
  }

  /** A failure of this work ends the worker. */
  #watch(work: Promise<void>, ended: () => void): void {
    void work.catch(this.#fail).then(() => {
      ended();
      this.#wake();
    });
  }

  async #declare(settings: ConsumerSettings, signal: AbortSignal | undefined): Promise<void> {
    const { leaseTimeout, backoffMin, backoffMax, maxAttempts, ...same } = settings;
    const durations = { lease_timeout: duration(leaseTimeout), backoff_min: duration(backoffMin), backoff_max: duration(backoffMax) };
    const body = JSON.stringify({ ...same, ...durations, max_attempts: maxAttempts });
    const request = { action: "declare", method: "PUT", path: "", body } as const;
    const declared = await this.#call<{ lease_timeout: string }>(request, "lease_timeout", signal);
    this.#leaseTimeout = parseInt(declared.lease_timeout) * (UNITS[declared.lease_timeout.replace(/^\d+/, "")] ?? 1_000);
  }

  async #pull(leases: number, max: number): Promise<void> {
    const query = { leases, max, wait: duration(PULL_WAIT) };
    const request = { action: "pull from", method: "POST", path: "/pull", query, wait: PULL_WAIT } as const;
    const pulled = await this.#call<{ leases: Leased[] }>(request, "leases", this.#closed.signal);
    for (const leased of pulled.leases) {
      const lease: Lease = { ...leased, doneThrough: 0, renewed: clock.now(), cancel: new AbortController() };
      if (this.#isStopping) lease.cancel.abort();
      // A queue has one lease at a time, so the earlier is lost. Its handler ends first: those of a queue never overlap.
      const earlier = this.#latest.get(lease.subject);
      if (earlier) lose(earlier);
      this.#leases.add(lease);
      this.#latest.set(lease.subject, lease);
      lease.handled = this.#handle(lease, earlier?.handled);
      this.#watch(lease.handled, () => {
        this.#leases.delete(lease);
        if (this.#latest.get(lease.subject) === lease) this.#latest.delete(lease.subject);
      });
    }
  }

  async #handle(lease: Lease, earlier: Promise<void> | undefined): Promise<void> {
    await earlier?.catch(() => undefined);
    const began = clock.now();
    const { signal } = lease.cancel;
    let end: Omit<Ack, "token" | "done_through"> = { action: "ack" };
    let { attempt } = lease;
    try {
      for (const operation of lease.operations) {
        if (signal.aborted || clock.now() - began >= LEASE_USE_MAX) {
          end = { action: "release" };
          break;
        }
        const result = await this.handler({ operation: fromWire(operation), id: operation.id, attempt, signal });
        if (isGenerator(result)) {
          this.#fail(new TypeError(NOT_A_GENERATOR));
          end = { action: "release" };
          break;
        }
        lease.doneThrough = operation.index;
        attempt = 1;
      }
    } catch (thrown) {
      // This also replaces half of a surrogate pair, which the node would refuse.
      const error = new TextDecoder().decode(new TextEncoder().encode(describe(thrown)).subarray(0, ERROR_BYTES_MAX));
      if (thrown instanceof ParkError) {
        end = { action: "park", error };
      } else if (thrown instanceof RetryAfterError) {
        end = { action: "nack", error, delay: duration(Math.min(Math.max(thrown.delay || 0, 0), HOUR)) };
      } else if (signal.aborted) {
        end = { action: "release" };
      } else {
        end = { action: "nack", error };
        this.cluster.logger.warn(`a handler of consumer ${this.name} has failed at ${JSON.stringify(lease.subject)}: ${trace(thrown)}`);
      }
    }
    this.#ended.push({ token: lease.token, done_through: lease.doneThrough, ...end });
  }

  async #acknowledge(extending: Lease[], now: number): Promise<void> {
    const extensions = extending.map((lease): Ack => ({ token: lease.token, action: "extend", done_through: lease.doneThrough }));
    const body = JSON.stringify({ acks: [...extensions, ...this.#ended.splice(0)] });
    const request = { action: "acknowledge to", method: "POST", path: "/ack", body } as const;
    const lost = new Set((await this.#call<{ lost: string[] }>(request, "lost", this.#closed.signal)).lost);
    for (const lease of extending) {
      if (lost.has(lease.token)) lose(lease);
      else if (lease.renewed !== undefined) lease.renewed = now;
    }
  }

  /** Repeats a request about the consumer until the cluster refuses it, or gives an answer with this field. */
  async #call<Answer extends object>(part: Request, field: keyof Answer, signal: AbortSignal | undefined): Promise<Answer> {
    const path = `/v1/consumers/${encodeURIComponent(this.name)}${part.path}`;
    const request = { ...part, action: `${part.action} consumer ${this.name}`, path, headers: { "content-type": "application/json" } };
    // A Retry-After may be longer than one call.
    const heldUntil = new Map<string, number>();
    for (;;) {
      try {
        return await this.cluster.call<Answer>(request, { signal }, (answer) => field in answer, new Attempts(this.cluster, heldUntil));
      } catch (error) {
        if (!(error instanceof RaftlogError) || signal?.aborted || FINAL_REASONS.includes(error.reason)) throw error;
        // At the start, an address that is not of a node is wrong, and so is a start that is gone. Later, both may pass.
        if (part.method === "PUT" && ["", "OUT_OF_RANGE"].includes(error.reason)) throw error;
        this.cluster.logger.warn(`the worker tries again: ${error.message}`);
      }
      await sleep(DELAY_MAX, signal);
    }
  }
}
