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

/** An earlier version refuses a path, a parameter or a field that it does not know like any invalid request, with these words. */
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

export interface Ack {
  token: string;
  action: "ack" | "nack" | "postpone" | "park" | "release" | "extend";
  done_through: number;
  delay?: string;
  error?: string;
}

function withoutPostponement(ack: Ack): Ack {
  return ack.action === "postpone" ? { ...ack, action: "nack", delay: durationUpTo(HOUR, parseDuration(ack.delay ?? "0s")) } : ack;
}

/** The settings in a declaration, and in its response. */
interface WireSettings {
  lease_timeout?: string;
  attempt_timeout?: string | null;
  delay?: string | null;
  max_leases?: number | null;
  max_rate?: string | null;
}

/** A node of an earlier version rejects these fields. Each has its name in this package. */
const LATER_SETTINGS = [["delay", "delay"], ["max_leases", "maxLeases"], ["max_rate", "maxRate"]] as const;

/** Whether a setting has another value than 0, "0ms" or "0/s". */
function isInForce(value: string | number | null | undefined): boolean {
  return !/^0(ms|s|\/.)?$/.test(String(value ?? 0));
}

/** The durations in the answer to a declaration. 0 stands for none. */
export interface Durations {
  lease: number;
  attempt: number;
}

export class Consumer {
  /** By address, the time at which its `Retry-After` ends. That may be later than the end of a call. */
  readonly heldUntil = new Map<string, number>();
  readonly #headers = { "content-type": "application/json", "raftlog-worker": workerName() };
  readonly #outages: Warnings;
  #hasWarnedOfPostponing = false;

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

  /** Fails unless the cluster has taken the delay, the attempt timeout and the limits of these settings. */
  async declare(settings: WireSettings, signal: AbortSignal | undefined): Promise<Durations> {
    const taken = await this.#put(settings, signal);
    const attempt = parseDuration(taken.attempt_timeout ?? "0s");
    // A leader of an earlier version ignores these. A longer delay stays while a shorter one waits for other workers.
    if (parseDuration(taken.delay ?? "0s") < parseDuration(settings.delay ?? "0s")) throw this.#notTaken("delay");
    if (![0, attempt].includes(parseDuration(settings.attempt_timeout ?? "0s"))) throw this.#notTaken("attemptTimeout");
    // The value of a limit may differ, because somebody else can change it before the response.
    if (isInForce(settings.max_leases) && !isInForce(taken.max_leases)) throw this.#notTaken("maxLeases");
    if (isInForce(settings.max_rate) && !isInForce(taken.max_rate)) throw this.#notTaken("maxRate");
    return { lease: parseDuration(taken.lease_timeout ?? "0s"), attempt };
  }

  #notTaken(setting: string): RaftlogError {
    const problem = `the cluster has not taken ${setting}: upgrade all members, or leave it out`;
    return new RaftlogError(`cannot declare consumer ${this.name}: ${problem}`, "FEATURE_UNAVAILABLE");
  }

  async #put(settings: WireSettings, signal: AbortSignal | undefined): Promise<WireSettings> {
    const request = this.request({ action: "declare", method: "PUT", path: "", body: JSON.stringify(settings) });
    const call = (): Promise<WireSettings> =>
      this.cluster.call<WireSettings>(request, { signal }, (answer) => "lease_timeout" in answer, new Attempts(this.cluster, this.heldUntil));
    try {
      // At the start, an address that is not of a node is wrong, and so is a start that is gone. Later, both may pass.
      return await this.outlastOutages(call, signal, ["", "OUT_OF_RANGE"]);
    } catch (error) {
      const unknown = LATER_SETTINGS.find(([field]) => settings[field] !== undefined && isUnknownToNode(error, `unknown field \`${field}\``));
      if (!unknown) throw error;
      const [field, name] = unknown;
      if (isInForce(settings[field])) throw this.#notTaken(name);
      return this.#put({ ...settings, [field]: undefined }, signal);
    }
  }

  /** Returns the tokens that are lost. */
  async acknowledge(acks: readonly Ack[], signal: AbortSignal): Promise<Set<string>> {
    const isPostponing = acks.some(({ action }) => action === "postpone");
    const { lost, postponed } = await this.#postAcks(acks, signal).catch(async (error: unknown) => {
      // Version 0.4.0 rejects the whole request for an unknown action.
      if (!isPostponing || !(error instanceof RaftlogError) || error.reason !== "INVALID_REQUEST") throw error;
      return { ...(await this.#postAcks(acks.map(withoutPostponement), signal)), postponed: false };
    });
    if (postponed === false && !this.#hasWarnedOfPostponing) {
      this.#hasWarnedOfPostponing = true;
      const effect = `consumer ${this.name} counts a failed attempt and waits at most an hour`;
      this.cluster.logger.warn(`the cluster cannot postpone yet, so ${effect}: upgrade all members and archivers, and see \`raftctl feature-level\``);
    }
    return new Set(lost);
  }

  #postAcks(acks: readonly Ack[], signal: AbortSignal): Promise<{ lost: string[]; postponed?: boolean }> {
    const request = this.request({ action: "acknowledge to", method: "POST", path: "/ack", body: JSON.stringify({ acks }) });
    const call = (): Promise<{ lost: string[] }> =>
      this.cluster.call(request, { signal }, (answer) => "lost" in answer, new WorkerAttempts(this.cluster, this.heldUntil));
    return this.outlastOutages(call, signal);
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
