// Lets concurrent calls share requests. A lone call makes its own request at once. Those that arrive meanwhile wait in a lane, and a
// request takes them out before it is sent, so no call gets a response from before its start.
//
// Time limits, retries and the choice of the node stay with each caller. So a lane holds no more than the calls in progress.

import { after, nextTurn } from "./clock.js";
import { Failure } from "./failure.js";
import { outsideOfCalls } from "./runtime.js";

/** So many requests of a lane are in progress at a time: the client prepares one while the cluster serves the other. */
const REQUESTS_MAX = 2;
const REQUEST_CALLS_MAX = 256;
/** Fewer calls are not divided among the requests, because a request costs as much as dozens of calls. */
const DIVIDED_CALLS_MIN = 32;

/** One attempt of a call. */
export interface Part {
  address: string;
  /** The caller's own credentials, if it has any. */
  headers: Record<string, string>;
  /** Its share of the request's body. */
  bytes: number;
}

export interface SharingRules<P extends Part, Outcome> {
  /** A request takes no further call once it has this size. */
  requestBytesMax: number;
  /** A request without a response stops counting after so many milliseconds. */
  stuckAfter: number;
  /** All parts are of one lane. A part without an outcome makes a request of its own. */
  send: (parts: [P, ...P[]], signal: AbortSignal) => Promise<(Outcome | undefined)[]>;
}

/** Without an outcome, the caller makes its own request, and then releases its place in the lane if it has one. */
interface Turn<Outcome> {
  outcome?: Outcome;
  release?: () => void;
}

interface Caller<P, Outcome> {
  part: P;
  resolve: (turn: Turn<Outcome>) => void;
  reject: (error: unknown) => void;
  /** Set once a request has taken it. */
  leave?: () => void;
}

interface Lane<P, Outcome> {
  name: string;
  waiting: Set<Caller<P, Outcome>>;
  /** The requests that count, and their calls. */
  requests: number;
  sent: number;
  isGathering: boolean;
}

export class Sharing<P extends Part, Outcome> {
  /** Only those that have calls. */
  readonly #lanes = new Map<string, Lane<P, Outcome>>();
  /** The last request had several calls, so the next call is likely to be the first of several too. */
  #wasShared = false;

  constructor(private readonly rules: SharingRules<P, Outcome>) {}

  /** Parts share a request if they have the same node, credentials and `kind`. `alone` runs in the caller's own async context. */
  async run(part: P, kind: string, signal: AbortSignal, alone: () => Promise<Outcome>): Promise<Outcome> {
    if (signal.aborted) throw unanswered(part);
    const name = `${part.address} ${part.headers.authorization} ${kind}`;
    const busy = this.#lanes.get(name);
    const lane = busy ?? { name, waiting: new Set(), requests: 0, sent: 0, isGathering: false };
    if (!busy) this.#lanes.set(name, lane);
    const { outcome, release }: Turn<Outcome> = busy || this.#wasShared ? await this.#wait(lane, part, signal) : { release: this.#occupy(lane, 1) };
    try {
      return outcome ?? (await alone());
    } finally {
      release?.();
    }
  }

  /** The signal belongs to one attempt, so its listener needs no removing. */
  #wait(lane: Lane<P, Outcome>, part: P, signal: AbortSignal): Promise<Turn<Outcome>> {
    return new Promise((resolve, reject) => {
      const caller: Caller<P, Outcome> = { part, resolve, reject };
      lane.waiting.add(caller);
      signal.addEventListener("abort", () => {
        lane.waiting.delete(caller);
        caller.leave?.();
        reject(unanswered(part));
      });
      this.#dispatch(lane);
    });
  }

  /** Counts a request, and returns the function that ends it. */
  #occupy(lane: Lane<P, Outcome>, calls: number): () => void {
    let isCounted = true;
    const release = (): void => {
      if (!isCounted) return;
      isCounted = false;
      cancelTimer();
      lane.requests--;
      lane.sent -= calls;
      this.#dispatch(lane);
    };
    const cancelTimer = after(this.rules.stuckAfter, release);
    lane.requests++;
    lane.sent += calls;
    return release;
  }

  /** The next request waits for a turn of the event loop, in which further calls arrive. */
  #dispatch(lane: Lane<P, Outcome>): void {
    if (lane.isGathering || lane.requests === REQUESTS_MAX) return;
    if (lane.waiting.size === 0) {
      if (lane.requests === 0) this.#lanes.delete(lane.name);
      return;
    }
    lane.isGathering = true;
    void nextTurn().then(() => {
      lane.isGathering = false;
      const [first, ...others] = this.#take(lane);
      this.#wasShared = others.length > 0;
      if (first && others.length > 0) outsideOfCalls(() => void this.#send(lane, [first, ...others]));
      else first?.resolve({ release: this.#occupy(lane, 1) });
      this.#dispatch(lane);
    });
  }

  #take(lane: Lane<P, Outcome>): Caller<P, Outcome>[] {
    const count = Math.min(Math.max((lane.waiting.size + lane.sent) / REQUESTS_MAX, DIVIDED_CALLS_MIN), REQUEST_CALLS_MAX);
    const taken: Caller<P, Outcome>[] = [];
    let bytes = 0;
    for (const caller of lane.waiting) {
      lane.waiting.delete(caller);
      bytes += caller.part.bytes;
      if (taken.push(caller) >= count || bytes >= this.rules.requestBytesMax) break;
    }
    return taken;
  }

  /** The request is aborted when no caller waits for it. */
  async #send(lane: Lane<P, Outcome>, callers: [Caller<P, Outcome>, ...Caller<P, Outcome>[]]): Promise<void> {
    const release = this.#occupy(lane, callers.length);
    const controller = new AbortController();
    let remaining = callers.length;
    const leave = (): void => {
      if (--remaining === 0) controller.abort();
    };
    for (const caller of callers) caller.leave = leave;
    try {
      const outcomes = await this.rules.send(callers.map(({ part }) => part) as [P, ...P[]], controller.signal);
      callers.forEach((caller, at) => caller.resolve({ outcome: outcomes[at] }));
    } catch (error) {
      for (const caller of callers) caller.reject(error);
    } finally {
      release();
    }
  }
}

function unanswered({ address }: Part): Failure {
  return new Failure(`${address}: no answer`, "");
}
