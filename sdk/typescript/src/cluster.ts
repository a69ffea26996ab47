// Sends requests to the nodes. Any node serves any request, so the client stays with one until that fails.

import { after, now } from "./clock.js";
import { chooseCredentials, type Credentials, isToken, UNUSABLE_TOKEN } from "./credentials.js";
import { ExpiredError, RaftlogError } from "./errors.js";
import { Failure, responseFailure, toFailure } from "./failure.js";
import type { CallOptions, ClientOptions, Logger } from "./options.js";
import { textOf } from "./thrown.js";

export interface Request {
  /** For messages: "cannot ACTION". */
  action: string;
  method?: "POST" | "PUT";
  path: string;
  query?: Record<string, string | number | boolean | readonly string[] | undefined>;
  headers?: Record<string, string>;
  body?: string | Uint8Array<ArrayBuffer>;
  /** The time for which the node may hold the request on purpose, in milliseconds. */
  wait?: number;
}

const ADDRESSES_MAX = 256;
/** A node that is silent for this long is left. The limit doubles each time, so that a slow link gets through. */
const FIRST_ATTEMPT_LIMIT = 3_000;
/** With less time left, a further attempt would likely only turn "not appended" into "unknown". */
const ATTEMPT_MIN = 250;
/** With a short timeout, this part of it takes the place of `ATTEMPT_MIN`, so that there is still time for further attempts. */
const ATTEMPT_MIN_DIVISOR = 4;
const FIRST_DELAY = 20;
export const DELAY_MAX = 400;
/** A timer with a longer delay fires at once. */
const TIMER_MAX = 2 ** 31 - 1;

/** A signal that is aborted with another, or after a time. Unlike with `AbortSignal.any`, the other one can be released. */
export class Limit {
  readonly #controller = new AbortController();
  readonly signal = this.#controller.signal;
  #cancelTimer: (() => void) | undefined;

  constructor(private readonly outer: AbortSignal | undefined) {
    outer?.addEventListener("abort", this.end);
    if (outer?.aborted) this.end();
  }

  /** Replaces the time limit. */
  set(milliseconds: number): this {
    this.#cancelTimer?.();
    if (milliseconds <= TIMER_MAX) this.#cancelTimer = after(Math.max(milliseconds, 0), this.end);
    return this;
  }

  /** For a request that is complete. An abort would build an exception with a stack, and run the listeners of `fetch`. */
  release(): void {
    this.#cancelTimer?.();
    this.outer?.removeEventListener("abort", this.end);
  }

  readonly end = (): void => {
    this.release();
    this.#controller.abort();
  };
}

/** The time that has to be left of this timeout for a further attempt. */
export function attemptMin(timeout: number): number {
  return Math.min(ATTEMPT_MIN, timeout / ATTEMPT_MIN_DIVISOR);
}

export function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => (signal.aborted ? resolve() : signal.addEventListener("abort", () => resolve())));
}

/** Ends early with the signal. */
export function sleep(milliseconds: number, signal: AbortSignal | undefined): Promise<void> {
  return aborted(new Limit(signal).set(milliseconds).signal);
}

function parseAddress(address: string, scheme: string): string[] {
  const [, host, first, last] = /^(.*):(\d+)\.\.(\d+)$/.exec(address) ?? [];
  const count = Number(last) - Number(first) + 1;
  if (count >= 1 && count <= ADDRESSES_MAX) {
    return Array.from({ length: count }, (_, offset) => `${host}:${Number(first) + offset}`).flatMap((one) => parseAddress(one, scheme));
  }
  try {
    const url = new URL(address.includes("://") ? address : `${scheme}://${address}`);
    const isPlain = /^https?:$/.test(url.protocol) && url.href === url.origin + url.pathname && !address.startsWith("/");
    if (isPlain) return [url.href.replace(/\/$/, "")];
  } catch {
    // Its message may have a password.
  }
  throw new TypeError("an address is invalid: give HOST:PORT, HOST:PORT..PORT, or a URL without a user and a query");
}

export class Cluster {
  readonly addresses: readonly string[];
  readonly timeout: number;
  readonly logger: Logger;
  readonly sharesRequests: boolean;
  /** The application's `fetch` may give each call another identity. */
  readonly hidesIdentities: boolean;
  readonly #credentials: Credentials;
  readonly #hasTokenFunction: boolean;
  #current = 0;

  constructor(addresses: string | readonly string[], options: ClientOptions) {
    const given = (typeof addresses === "string" ? addresses.split(",") : addresses).map((address) => address.trim());
    this.logger = options.logger ?? console;
    this.#credentials = chooseCredentials(given, options, this.logger);
    this.addresses = [...new Set(given.flatMap((address) => parseAddress(address, this.#credentials.scheme)))];
    if (this.addresses.length === 0) throw new TypeError("there is no address: give HOST:PORT of a node");
    if (this.#credentials.token !== undefined && !this.addresses.every((address) => address.startsWith("https:"))) {
      throw new TypeError("a token needs TLS: begin each address with https://");
    }
    this.timeout = options.timeout ?? 15_000;
    this.sharesRequests = options.shareRequests ?? true;
    this.hidesIdentities = !this.sharesRequests && options.fetch !== undefined;
    this.#hasTokenFunction = typeof options.token === "function";
  }

  get address(): string {
    return this.addresses[this.#current] ?? "";
  }

  /** Turns to the next node, unless a concurrent call has done so. */
  leave(address: string): void {
    if (address === this.address) this.#current = (this.#current + 1) % this.addresses.length;
  }

  /** The failure that an error of an attempt stands for. */
  toFailure(address: string, error: unknown): Failure {
    return toFailure(address, error, this.#credentials.volume);
  }

  /** Makes one attempt, and returns a response with a status of success. */
  async send(address: string, request: Request, signal: AbortSignal): Promise<Response> {
    const query = new URLSearchParams();
    for (const [name, values] of Object.entries(request.query ?? {})) {
      for (const value of [values ?? []].flat()) query.append(name, String(value));
    }
    const headers = request.headers?.authorization ? request.headers : { ...request.headers, ...(await this.#authorization(signal)) };
    // A browser would remember a status 410 for ever.
    const init: RequestInit = { method: request.method, body: request.body, headers, signal, redirect: "manual", cache: "no-store" };
    const response = await (this.#credentials.fetch ?? fetch)(`${address}${request.path}?${query.toString()}`, init);
    if (!response.ok) throw await responseFailure(address, response);
    return response;
  }

  /** The header that `send` cannot add to a shared request: the application's function may give each caller another token. */
  callerAuthorization(signal: AbortSignal): Record<string, string> | Promise<Record<string, string>> {
    return this.#hasTokenFunction ? this.#authorization(signal) : {};
  }

  async #authorization(signal: AbortSignal): Promise<Record<string, string>> {
    const { token } = this.#credentials;
    if (token === undefined) return {};
    let problem = UNUSABLE_TOKEN;
    let cause: unknown;
    try {
      const current = await Promise.race([typeof token === "string" ? token : token(), aborted(signal)]);
      if (current && isToken(current)) return { authorization: `Bearer ${current.trim()}` };
      if (signal.aborted) problem = "its function has not returned";
    } catch (error) {
      problem = textOf(error);
      cause = error;
    }
    throw Object.assign(new Failure(`there is no usable token: ${problem}`, "", {}, { cause }), { isUncertain: false });
  }

  /** Repeats a request until a node answers or refuses it. `check` may reject an answer. */
  call<Answer>(request: Request, options: CallOptions, check: (answer: Answer) => boolean, attempts?: Attempts): Promise<Answer> {
    const exchange = async (address: string, attempt: Request, signal: AbortSignal): Promise<Answer> => {
      const answer = (await (await this.send(address, attempt, signal)).json()) as Answer;
      if (!check(answer)) throw Failure.ofStranger(address);
      return answer;
    };
    return this.repeat(request, options, exchange, attempts);
  }

  /** Like `call`, with a function that makes each attempt, and ends it with the signal. */
  async repeat<Answer>(
    request: Request,
    { timeout = this.timeout, signal }: CallOptions,
    exchange: (address: string, attempt: Request, signal: AbortSignal) => Promise<Answer>,
    attempts = new Attempts(this),
  ): Promise<Answer> {
    const deadline = now() + timeout + (request.wait ?? 0);
    const lastStart = deadline - attemptMin(timeout);
    let delay = attempts.heldFor();
    let attemptLimit = FIRST_ATTEMPT_LIMIT;
    while (now() + delay < lastStart) {
      if (delay > 0) await sleep(delay, signal);
      // A busy event loop makes the timer late.
      if (signal?.aborted || now() >= lastStart) break;
      const address = attempts.nextAddress();
      const attempt = attempts.prepare(request);
      const limit = new Limit(signal).set(Math.min(attemptLimit + (attempt.wait ?? 0), deadline - now()));
      let failure: Failure;
      try {
        return await exchange(address, attempt, limit.signal);
      } catch (error) {
        failure = this.toFailure(address, error);
        if (limit.signal.aborted) attemptLimit *= 2;
        limit.end();
      } finally {
        limit.release();
      }
      attempts.isUncertain ||= failure.isUncertain;
      if (signal?.aborted) break;
      delay = attempts.delayAfter(request.action, address, failure);
      // For a consumer, the leader has already asked all members.
      if (failure.reason === "OUT_OF_RANGE" && request.path.startsWith("/v1/consumers")) {
        throw new RaftlogError(`cannot ${request.action}: ${failure.message}`, failure.reason, failure.details);
      }
    }
    // A caller that repeats the call at once must not spin.
    await sleep(deadline - now() || 0, signal);
    if (signal?.aborted) throw new RaftlogError(`cannot ${request.action}: the call was aborted`, "ABORTED", {}, { cause: signal.reason });
    attempts.checkHolders(request.action, 0);
    const { message, details, cause } = attempts.best ?? {};
    const last = message ? `; last ${message}` : "";
    throw new RaftlogError(`cannot ${request.action} in time${last}; see \`raftctl explain\``, "TIMED_OUT", details, { cause });
  }
}

/** The failed attempts of a call since its last progress. */
export class Attempts {
  /** The last failure with a reason, or else of a handshake, says more than a later timeout. */
  best: Failure | undefined;
  /** One of the attempts may have taken effect. */
  isUncertain = false;
  #count = 0;
  /** The nodes whose last attempt has failed because the two sides disagree about TLS. */
  readonly #mismatched = new Set<string>();
  #delay = FIRST_DELAY;
  /** The refusal of the node with the longest history, when the first came, and the nodes that may still hold the operations. */
  #lacking: { failure: Failure; since: number; candidates: Set<string> } | undefined;

  constructor(
    protected readonly cluster: Cluster,
    /** By address, the time at which its `Retry-After` ends. */
    private readonly heldUntil = new Map<string, number>(),
  ) {}

  /** The milliseconds until one of the nodes wants another attempt. */
  heldFor(): number {
    return Math.max(this.#firstRelease() - now(), 0);
  }

  #firstRelease(): number {
    return Math.min(...this.cluster.addresses.map((address) => this.heldUntil.get(address) ?? 0));
  }

  /** Passes over the nodes whose `Retry-After` has not ended. */
  nextAddress(): string {
    const time = Math.max(this.#firstRelease(), now());
    while ((this.heldUntil.get(this.cluster.address) ?? 0) > time) this.cluster.leave(this.cluster.address);
    return this.cluster.address;
  }

  /** The request of the attempt that begins now. */
  prepare(request: Request): Request {
    return request;
  }

  #ruleOut(address: string, failure: Failure): void {
    this.#lacking ??= { failure, since: now(), candidates: new Set(this.cluster.addresses) };
    this.#lacking.candidates.delete(address);
    if (Number(failure.details.first_index) < Number(this.#lacking.failure.details.first_index)) this.#lacking.failure = failure;
  }

  /** Throws if nodes have dropped the operations, and the others have not answered for `wait` milliseconds. */
  checkHolders(action: string, wait: number): void {
    if (!this.#lacking || now() < this.#lacking.since + wait) return;
    const { reason, details } = this.#lacking.failure;
    const silent = `${[...this.#lacking.candidates].join(", ")} did not answer and may still hold the operations`;
    const dropped = `the others have dropped those before index ${String(details.first_index)}`;
    throw new RaftlogError(`cannot ${action}: ${silent}, so try again when all members are back; ${dropped}`, reason, details);
  }

  /** Returns the milliseconds until the next attempt, or throws if there is none. */
  delayAfter(action: string, address: string, failure: Failure): number {
    // No other node has these operations.
    if (failure.isExpired) throw new ExpiredError(`cannot ${action}: ${failure.message}`, failure.reason, failure.details);
    const nodes = this.cluster.addresses.length;
    if (failure.weight >= (this.best?.weight ?? 0)) this.best = failure;
    if (failure.isTlsMismatch) this.#mismatched.add(address);
    else this.#mismatched.delete(address);
    if (this.#mismatched.size === nodes) throw new RaftlogError(`cannot ${action}: ${failure.message}`, "", {}, { cause: failure.cause });
    if (failure.retryAfter > 0) this.heldUntil.set(address, now() + failure.retryAfter);
    const lacks = failure.reason === "OUT_OF_RANGE" && failure.details.status === 410;
    if (lacks) this.#ruleOut(address, failure);
    const final = failure.isFinal && !lacks ? failure : this.#lacking?.candidates.size === 0 && this.#lacking.failure;
    if (final) throw new RaftlogError(`cannot ${action}: ${final.message}`, final.reason, final.details);
    this.cluster.leave(address);
    if (++this.#count % nodes !== 0) return this.heldFor();
    const delay = this.#delay;
    this.#delay = Math.min(2 * delay, DELAY_MAX);
    return Math.max((delay * (1 + Math.random())) / 2, this.heldFor());
  }
}
