// The requests of one worker about its consumer. Each is repeated until the cluster answers or refuses it.

import { Attempts, type Cluster, DELAY_MAX, type Request, sleep } from "./cluster.js";
import { RaftlogError } from "./errors.js";
import type { Failure } from "./failure.js";
import { Warnings } from "./warnings.js";

export const HOUR = 3_600_000;
const SECOND = 1_000;
const UNITS: Record<string, number> = { ms: 1, s: SECOND, m: 60_000, h: HOUR, d: 24 * HOUR };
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

/** Rounding down would let operations come early. */
export function delayDuration(milliseconds: number | undefined): string | undefined {
  return milliseconds === undefined ? undefined : duration(Math.ceil(milliseconds));
}

/** Version 0.3.0 refuses a path, a parameter or a field that it does not know like any invalid request, with these words. */
export function isUnknownToNode(error: unknown, words: string): boolean {
  return error instanceof RaftlogError && error.reason === "INVALID_REQUEST" && error.message.includes(words);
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

/** The body of a declaration. */
type WireSettings = Record<string, unknown> & { attempt_timeout?: string; delay?: string };

/** The durations in the answer to a declaration. 0 stands for none. */
export interface Durations {
  lease: number;
  attempt: number;
  delay: number;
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

  /** Fails unless the cluster has taken the delay and the attempt timeout of these settings. */
  async declare(settings: WireSettings, signal: AbortSignal | undefined): Promise<Durations> {
    const delay = parseDuration(settings.delay ?? "0s");
    const attempt = parseDuration(settings.attempt_timeout ?? "0s");
    const taken = await this.#put(settings, signal).catch((error: unknown) => {
      if (!isUnknownToNode(error, "unknown field `delay`")) throw error;
      if (delay > 0) throw this.#notTaken("delay");
      return this.#put({ ...settings, delay: undefined }, signal);
    });
    // A leader of version 0.3.0 drops these without a word. A longer delay stays while a shorter one waits for other workers.
    if (taken.delay < delay) throw this.#notTaken("delay");
    if (attempt > 0 && attempt !== taken.attempt) throw this.#notTaken("attemptTimeout");
    return taken;
  }

  #notTaken(setting: string): RaftlogError {
    const problem = `the cluster has not taken ${setting}: upgrade all members, or leave it out`;
    return new RaftlogError(`cannot declare consumer ${this.name}: ${problem}`, "FEATURE_UNAVAILABLE");
  }

  async #put(settings: WireSettings, signal: AbortSignal | undefined): Promise<Durations> {
    const request = this.request({ action: "declare", method: "PUT", path: "", body: JSON.stringify(settings) });
    type Declared = { lease_timeout: string; attempt_timeout?: string | null; delay?: string | null };
    const call = (): Promise<Declared> =>
      this.cluster.call<Declared>(request, { signal }, (answer) => "lease_timeout" in answer, new Attempts(this.cluster, this.heldUntil));
    // At the start, an address that is not of a node is wrong, and so is a start that is gone. Later, both may pass.
    const declared = await this.outlastOutages(call, signal, ["", "OUT_OF_RANGE"]);
    return {
      lease: parseDuration(declared.lease_timeout),
      attempt: parseDuration(declared.attempt_timeout ?? "0s"),
      delay: parseDuration(declared.delay ?? "0s"),
    };
  }

  /** Returns the tokens that are lost. */
  async acknowledge(acks: readonly object[], signal: AbortSignal): Promise<Set<string>> {
    const request = this.request({ action: "acknowledge to", method: "POST", path: "/ack", body: JSON.stringify({ acks }) });
    const call = (): Promise<{ lost: string[] }> =>
      this.cluster.call(request, { signal }, (answer) => "lost" in answer, new WorkerAttempts(this.cluster, this.heldUntil));
    return new Set((await this.outlastOutages(call, signal)).lost);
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
