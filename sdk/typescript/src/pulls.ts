// The pulls of a worker. Every attempt has a new number, and says which was last answered. So the cluster releases the leases of answers
// that never arrived, which would otherwise have to expire.

import { type Moment, moment, now } from "./clock.js";
import type { Request } from "./cluster.js";
import { type Consumer, delayDuration, duration, parseDuration, WorkerAttempts } from "./consumer.js";
import { RaftlogError } from "./errors.js";
import type { Failure } from "./failure.js";
import type { Filter } from "./filter.js";
import type { WireOperation } from "./operation.js";
import { type Size, Transfer } from "./pace.js";

/** Many gateways end a request after 15 seconds. */
const PULL_WAIT = 10_000;
/** A stop waits no longer for the closing pull, as during an outage. */
const CLOSING_PULL_TIMEOUT = 2_000;
/** About the size of an operation without its data. */
const OPERATION_BYTES = 200;

interface WireLease {
  token: string;
  subject: string;
  attempt: number;
  postponements: number;
  lease_timeout: string;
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
}

class PullAttempts extends WorkerAttempts {
  /** Of the latest attempt. */
  sent = moment();
  number = 0;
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
    this.number = ++state.number;
    const body = JSON.stringify({ ...state.declared, number: this.number, last_answered: state.lastAnswered });
    return { ...request, query: { ...size, wait: duration(this.#wait) }, body, wait: this.#wait + state.transfer.slack };
  }

  override delayAfter(action: string, address: string, failure: Failure): number {
    if (!failure.reason) this.state.transfer.unanswered(now() - this.sent.monotonic, this.#wait);
    return super.delayAfter(action, address, failure);
  }
}

export class Pulls {
  readonly #state: State;
  #isClosed = false;
  #isPulling = false;

  constructor(
    private readonly consumer: Consumer,
    { subjects, prefixes, delay }: Filter & { delay?: number },
    /** Gets the leases at the moment at which their pull counts as answered, so that no stop comes in between. */
    private readonly take: (leases: Leased[]) => void,
    /** Ends the requests in flight. */
    private readonly signal: AbortSignal,
  ) {
    const filter = subjects || prefixes ? { subjects: [...(subjects ?? [])], prefixes: [...(prefixes ?? [])] } : {};
    const declared = { ...filter, delay: delayDuration(delay) };
    this.#state = { declared, transfer: new Transfer(), number: 0, lastAnswered: 0 };
  }

  /** Repeats a pull until the cluster answers or refuses it, or `close` is called. */
  async pull(wanted: Size): Promise<void> {
    const size = (): Size => {
      if (this.#isClosed) throw new Stopped();
      return this.#state.transfer.fit(wanted);
    };
    const call = (): Promise<void> => this.#call(PULL_WAIT, size, this.consumer.cluster.timeout + this.#state.transfer.slack);
    this.#isPulling = true;
    try {
      await this.consumer.outlastOutages(call, this.signal);
    } catch (error) {
      if (!(error instanceof Stopped)) throw error;
    } finally {
      this.#isPulling = false;
    }
  }

  /** Returns whether the closing pull is needed, because an attempt has no answer yet. */
  close(): boolean {
    this.#isClosed = true;
    return this.#isPulling && this.#state.lastAnswered < this.#state.number;
  }

  /** Ends the pull that waits, and releases the leases of an answer that is on its way. It may get one lease itself. */
  async closingPull(): Promise<void> {
    try {
      await this.#call(0, () => ({ leases: 1, max: 1 }), CLOSING_PULL_TIMEOUT);
    } catch (error) {
      // Those leases expire then.
      if (!(error instanceof RaftlogError)) throw error;
    }
  }

  async #call(wait: number, size: () => Size, timeout: number): Promise<void> {
    const state = this.#state;
    const request = this.consumer.request({ action: "pull from", method: "POST", path: "/pull", wait });
    const attempts = new PullAttempts(this.consumer, state, wait, size);
    const options = { timeout, signal: this.signal };
    const { leases } = await this.consumer.cluster.call<{ leases: WireLease[] }>(request, options, (answer) => "leases" in answer, attempts);
    state.lastAnswered = Math.max(state.lastAnswered, attempts.number);
    const leased = leases.map((lease) => ({ ...lease, timeout: parseDuration(lease.lease_timeout), renewed: attempts.sent }));
    const operations = leases.flatMap((lease) => lease.operations);
    const bytes = operations.reduce((sum, it) => sum + OPERATION_BYTES + (it.data ?? it.data_base64 ?? "").length, 0);
    state.transfer.answered(operations.length, bytes, now() - attempts.sent.monotonic, leased[0]?.timeout ?? Infinity);
    this.take(leased);
  }
}
