// Fits the pulls of a worker to the speed of its handlers and of its link. Pure.

/** After this time, a worker gives the rest of a lease back. So other queues get a slot, and a crash repeats little. */
export const LEASE_USE_MAX = 1_000;
/** A lease is extended this many times within its timeout, so that one lost extension does not end it. */
export const EXTENSIONS_PER_TIMEOUT = 3;
/** Leases begin with the first, and grow by at most the second at a time. */
const OPERATIONS_AT_FIRST = 2;
const OPERATIONS_GROWTH = 8;
const ANSWER_BYTES_MIN = 8 << 10;
const ANSWER_BYTES_AT_FIRST = 256 << 10;
const ANSWER_BYTES_MAX = 4 << 20;
/** The limit of an answer grows by at most this factor at a time, and shrinks by it after an answer that has not arrived. */
const ANSWER_BYTES_STEP = 4;
/** An answer should arrive within this time, and before its leases need an extension. */
const ANSWER_TIME_MAX = 2_000;
/** If a pull fails this long after its wait, its answer was probably on its way. */
const ANSWER_OVERDUE = 250;
/** After a slow answer, the next gets this many times as long. The maximum is enough for the largest on a slow link. */
const SLACK_FACTOR = 2;
const SLACK_MAX = 120_000;
/** The clock of a browser is coarse. */
const TIME_MIN = 0.001;

/** The size of a lease with which handlers neither wait for operations nor leave many unused. */
export class Pace {
  operations: number;

  constructor(readonly operationsMax: number) {
    this.operations = Math.min(OPERATIONS_AT_FIRST, operationsMax);
  }

  ended(done: number, left: number, took: number): void {
    const isCutShort = done > 0 && left > 0 && took >= LEASE_USE_MAX;
    // A lease that was not full says nothing about the subjects that have a backlog.
    if (!isCutShort && done < this.operations) return;
    const fitting = Math.floor((done * LEASE_USE_MAX) / Math.max(took, TIME_MIN)) + 1;
    this.operations = Math.min(fitting, this.operations * OPERATIONS_GROWTH, this.operationsMax);
  }
}

/** The number of leases in a pull, and of operations in each. */
export interface Size {
  leases: number;
  max: number;
}

/** A pull over HTTP has no limit in bytes. So this asks for as many operations as would fit, if they are like those of the last answer. */
export class Transfer {
  /** Adds to the time limit of a pull, because a single operation cannot be made smaller. */
  slack = 0;
  #bytes = ANSWER_BYTES_AT_FIRST;
  #operationBytes = ANSWER_BYTES_MIN;
  /** The limit has made the last pull smaller. */
  #isBinding = false;

  fit(wanted: Size): Size {
    const room = Math.max(Math.floor(this.#bytes / this.#operationBytes), 1);
    const leases = Math.min(wanted.leases, room);
    this.#isBinding = room < wanted.leases * wanted.max;
    return { leases, max: Math.min(wanted.max, Math.floor(room / leases)) };
  }

  /** If the pull has waited, the limit shrinks for no reason, and the next answers restore it. */
  answered(operations: number, bytes: number, took: number, leaseTimeout: number): void {
    this.slack = 0;
    if (operations === 0) return;
    this.#operationBytes = bytes / operations;
    const speedUp = Math.min(ANSWER_TIME_MAX, leaseTimeout / EXTENSIONS_PER_TIMEOUT) / Math.max(took, TIME_MIN);
    if (speedUp < 1 && bytes > ANSWER_BYTES_MIN) {
      this.#bytes = Math.max(bytes * speedUp, ANSWER_BYTES_MIN);
      this.slack = Math.min(SLACK_FACTOR * took, SLACK_MAX);
    } else if (this.#isBinding && speedUp > 1) {
      this.#bytes = Math.min(this.#bytes * Math.min(speedUp, ANSWER_BYTES_STEP), ANSWER_BYTES_MAX);
    }
  }

  /** Takes a pull that has ended without a word from the cluster. */
  unanswered(took: number, wait: number): void {
    if (took < wait + ANSWER_OVERDUE) return;
    this.#bytes = Math.max(Math.min(this.#bytes, ANSWER_BYTES_AT_FIRST) / ANSWER_BYTES_STEP, ANSWER_BYTES_MIN);
    // The operations may have become larger.
    this.#operationBytes = Math.max(this.#operationBytes, ANSWER_BYTES_MIN);
    this.slack = Math.min(SLACK_FACTOR * took, SLACK_MAX);
  }
}
