// The pulls of a worker. Every attempt has a new number, and says which was last answered. So the cluster releases the leases of answers
// that never arrived, which would otherwise have to expire.

import { type Moment, moment, now } from "./clock.js";
import type { Request } from "./cluster.js";
import { type Consumer, delayDuration, duration, parseDuration, WorkerAttempts } from "./consumer.js";
import { RaftlogError } from "./errors.js";
import type { Failure } from "./failure.js";
import type { WireOperation } from "./operation.js";
import { type Size, Transfer } from "./pace.js";
import type { Filter } from "./read.js";

/** Many gateways end a request after 15 seconds. */
const PULL_WAIT = 10_000;
/** A stop waits no longer for the closing pull, as during an outage. */
const CLOSING_PULL_TIMEOUT = 2_000;
/** Version 0.3.0 refuses a pull with a body. After this time the worker tries again, because the node may have been upgraded. */
const WITHOUT_BODY_FOR = 30_000;
/** About the size of an operation without its data. */
const OPERATION_BYTES = 200;

interface WireLease {
  token: string;
  subject: string;
  attempt: number;
  /** Version 0.4.0 leaves it out. */
  postponements?: number;
  /** Version 0.3.0 leaves it out. */
  lease_timeout?: string;
  operations: (WireOperation & { id: string })[];
}

export interface Leased extends WireLease {
  timeout: number;
  /** The earliest time at which its timeout can last have begun: when the pull or the extension was sent. */
  renewed: Moment;
}

/** Ends a pull that would make another attempt after the stop. */
class Stopped extends Error {}

/** What the pulls of a worker share. */
interface State {
  declared: Filter & { delay?: string };
  transfer: Transfer;
  number: number;
  lastAnswered: number;
  withoutBodyUntil: number;
}

class PullAttempts extends WorkerAttempts {
  /** Of the latest attempt. Without a body, it has no number. */
  sent = moment();
  number: number | undefined;
  #wait = 0;
  readonly #waitEnds: number;

  constructor(
    consumer: Consumer,
    private readonly state: State,
    wait: number,
    private readonly size: () => Size,
  ) {
    super(consumer.cluster, consumer.heldUntil);
    this.#waitEnds = now() + wait;
  }

  override prepare(request: Request): Request {
    const { state } = this;
    const size = this.size();
    this.sent = moment();
    // A repeated pull waits only for the rest of its time. So it ends in time, also if a gateway cuts each long request.
    this.#wait = Math.max(this.#waitEnds - now(), 0);
    this.number = now() < state.withoutBodyUntil ? undefined : ++state.number;
    const body = this.number === undefined ? undefined : JSON.stringify({ ...state.declared, number: this.number, last_answered: state.lastAnswered });
    return { ...request, query: { ...size, wait: duration(this.#wait) }, body, wait: this.#wait + state.transfer.slack };
  }

  override delayAfter(action: string, address: string, failure: Failure): number {
    if (failure.reason === "INVALID_REQUEST" && this.number !== undefined) {
      this.state.withoutBodyUntil = now() + WITHOUT_BODY_FOR;
      return 0;
    }
    if (!failure.reason) this.state.transfer.unanswered(now() - this.sent.monotonic, this.#wait);
    return super.delayAfter(action, address, failure);
  }
}

export class Pulls {
  readonly #state: State;
  #isClosed = false;

  constructor(
    private readonly consumer: Consumer,
    { subjects, prefixes, delay }: Filter & { delay?: number },
    /** That of the declaration's answer. */
    private readonly leaseTimeout: number,
    /** Ends the requests in flight. */
    private readonly signal: AbortSignal,
  ) {
    const filter = subjects || prefixes ? { subjects: [...(subjects ?? [])], prefixes: [...(prefixes ?? [])] } : {};
    const declared = { ...filter, delay: delayDuration(delay) };
    this.#state = { declared, transfer: new Transfer(), number: 0, lastAnswered: 0, withoutBodyUntil: 0 };
  }

  /** Repeats a pull until the cluster answers or refuses it, or `close` is called. */
  async pull(wanted: Size): Promise<Leased[]> {
    const size = (): Size => {
      if (this.#isClosed) throw new Stopped();
      return this.#state.transfer.fit(wanted);
    };
    const call = (): Promise<Leased[]> => this.#call(PULL_WAIT, size, this.consumer.cluster.timeout + this.#state.transfer.slack);
    try {
      return await this.consumer.outlastOutages(call, this.signal);
    } catch (error) {
      if (error instanceof Stopped) return [];
      throw error;
    }
  }

  /** Returns whether the closing pull is needed, because an attempt has no answer yet. */
  close(): boolean {
    this.#isClosed = true;
    const { number, lastAnswered, withoutBodyUntil } = this.#state;
    return lastAnswered < number && now() >= withoutBodyUntil;
  }

  /** Ends the pull that waits, and releases the leases of an answer that is on its way. It may get one lease itself. */
  async closingPull(): Promise<Leased[]> {
    try {
      return await this.#call(0, () => ({ leases: 1, max: 1 }), CLOSING_PULL_TIMEOUT);
    } catch (error) {
      // Those leases expire then.
      if (error instanceof RaftlogError) return [];
      throw error;
    }
  }

  async #call(wait: number, size: () => Size, timeout: number): Promise<Leased[]> {
    const state = this.#state;
    const request = this.consumer.request({ action: "pull from", method: "POST", path: "/pull", wait });
    const attempts = new PullAttempts(this.consumer, state, wait, size);
    const options = { timeout, signal: this.signal };
    const { leases } = await this.consumer.cluster.call<{ leases: WireLease[] }>(request, options, (answer) => "leases" in answer, attempts);
    state.lastAnswered = Math.max(state.lastAnswered, attempts.number ?? 0);
    const given = leases[0]?.lease_timeout;
    // Only a node that takes a body says it.
    if (given) state.withoutBodyUntil = 0;
    const operations = leases.flatMap((lease) => lease.operations);
    const bytes = operations.reduce((sum, it) => sum + OPERATION_BYTES + (it.data ?? it.data_base64 ?? "").length, 0);
    state.transfer.answered(operations.length, bytes, now() - attempts.sent.monotonic, this.#timeoutOf(given));
    return leases.map((lease) => ({ ...lease, timeout: this.#timeoutOf(lease.lease_timeout), renewed: attempts.sent }));
  }

  #timeoutOf(given: string | undefined): number {
    return given ? parseDuration(given) : this.leaseTimeout;
  }
}
