// The requests of one worker about its consumer. Each is repeated until the cluster answers or refuses it.

import { Attempts, type Cluster, DELAY_MAX, type Request, sleep } from "./cluster.js";
import { RaftlogError } from "./errors.js";
import type { Failure } from "./failure.js";
import { Warnings } from "./warnings.js";

export const HOUR = 3_600_000;
export const DAY = 24 * HOUR;
const SECOND = 1_000;
const UNITS: Record<string, number> = { ms: 1, s: SECOND, m: 60_000, h: HOUR, d: DAY };
/** A planned change of leader takes a moment, in which deliveries pause. So for about two seconds, the delay does not grow. */
const PROMPT_DELAY = 40;
const PROMPT_RETRIES_MAX = 60;
/** Together they fill the 64 bytes of a name. */
const HOST_BYTES_MAX = 47;
const RANDOM_BYTES = 8;
const FINAL_REASONS = [
  "NO_SUCH_CONSUMER",
  "CONSUMER_DIFFERS",
  "TOO_MANY_CONSUMERS",
  "FORBIDDEN",
  "UNAUTHENTICATED",
  "INVALID_REQUEST",
  "FEATURE_UNAVAILABLE",
];

/** What this file uses of its runtime, of which each part may be missing. */
interface Runtime {
  process?: { env?: { HOSTNAME?: string }; getBuiltinModule?: (name: string) => { hostname: () => string } };
  location?: { hostname?: string };
}

export function duration(milliseconds: number | undefined): string | undefined {
  return milliseconds === undefined ? undefined : `${Math.round(milliseconds)}ms`;
}

/** The cluster rejects a whole request for one delay that is too long. */
export function durationUpTo(limit: number, milliseconds: number): string | undefined {
  return duration(Math.min(Math.max(milliseconds || 0, 0), limit));
}

/** Rounding down would let operations come early. */
export function delayDuration(milliseconds: number | undefined): string | undefined {
  return milliseconds === undefined ? undefined : duration(Math.ceil(milliseconds));
}

export function parseDuration(text: string): number {
  return parseInt(text) * (UNITS[text.replace(/^\d+/, "")] ?? SECOND);
}

function hostName(): string | undefined {
  try {
    // An import would keep browsers and bundlers from loading this file.
    const runtime = globalThis as Runtime;
    return runtime.process?.getBuiltinModule?.("os").hostname() ?? runtime.process?.env?.HOSTNAME ?? runtime.location?.hostname;
  } catch {
    // The runtime does not permit it.
    return undefined;
  }
}

function workerName(): string {
  const host = (hostName() || "worker").replace(/[^!-~]/g, "_").slice(0, HOST_BYTES_MAX);
  const random = Array.from(crypto.getRandomValues(new Uint8Array(RANDOM_BYTES)), (byte) => byte.toString(16).padStart(2, "0"));
  return `${host}-${random.join("")}`;
}

/** The attempts of a call of a worker that has declared its consumer. */
export class WorkerAttempts extends Attempts {
  #promptRetries = PROMPT_RETRIES_MAX;

  override delayAfter(action: string, address: string, failure: Failure): number {
    const isOfCluster = typeof failure.details.reason === "string";
    // A gateway denies every request while its authorizer is down.
    if (!isOfCluster && FINAL_REASONS.includes(failure.reason)) failure.isFinal = false;
    const isPrompt = isOfCluster && !failure.isFinal && failure.reason !== "BACKPRESSURE" && this.#promptRetries-- > 0;
    if (!isPrompt) return super.delayAfter(action, address, failure);
    // This passes over its Retry-After, in which a node asks for a whole second, whatever has failed.
    this.best = failure;
    this.cluster.leave(address);
    return Math.max(PROMPT_DELAY, this.heldFor());
  }
}

export interface Ack {
  token: string;
  action: "ack" | "nack" | "postpone" | "park" | "release" | "extend";
  done_through: number;
  delay?: string;
  error?: string;
}

/** The part of the response to a declaration that a worker needs. */
interface WireDeclared {
  attempt_timeout?: string | null;
}

export class Consumer {
  /** By address, the time at which its `Retry-After` ends. That may be later than the end of a call. */
  readonly heldUntil = new Map<string, number>();
  readonly #headers = { "content-type": "application/json", "raftlog-worker": workerName() };
  readonly #outages: Warnings;

  constructor(
    readonly cluster: Cluster,
    readonly name: string,
  ) {
    this.#outages = new Warnings(cluster.logger);
  }

  /** Completes a request whose path is below that of the consumer. */
  request(part: Request): Request {
    const path = `/v1/consumers/${encodeURIComponent(this.name)}${part.path}`;
    return { ...part, action: `${part.action} consumer ${this.name}`, path, headers: this.#headers };
  }

  /** Returns the consumer's attempt timeout, or 0 if it has none. */
  async declare(settings: object, signal: AbortSignal | undefined): Promise<number> {
    const request = this.request({ action: "declare", method: "PUT", path: "", body: JSON.stringify(settings) });
    const call = (): Promise<WireDeclared> =>
      this.cluster.call<WireDeclared>(request, { signal }, (answer) => "lease_timeout" in answer, new Attempts(this.cluster, this.heldUntil));
    // At the start, an address that is not of a node is wrong, and so is a start that is gone. Later, both may pass.
    const declared = await this.outlastOutages(call, signal, ["", "OUT_OF_RANGE"]);
    return parseDuration(declared.attempt_timeout ?? "0s");
  }

  /** Returns the tokens that are lost. */
  async acknowledge(acks: readonly Ack[], signal: AbortSignal): Promise<Set<string>> {
    const request = this.request({ action: "acknowledge to", method: "POST", path: "/ack", body: JSON.stringify({ acks }) });
    const call = (): Promise<{ lost: string[] }> =>
      this.cluster.call(request, { signal }, (answer) => "lost" in answer, new WorkerAttempts(this.cluster, this.heldUntil));
    const { lost } = await this.outlastOutages(call, signal);
    return new Set(lost);
  }

  async outlastOutages<Answer>(call: () => Promise<Answer>, signal: AbortSignal | undefined, alsoFinal: string[] = []): Promise<Answer> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!(error instanceof RaftlogError) || signal?.aborted || [...FINAL_REASONS, ...alsoFinal].includes(error.reason)) throw error;
        this.#outages.warn(`the worker tries again: ${error.message}`);
      }
      await sleep(DELAY_MAX, signal);
    }
  }
}
