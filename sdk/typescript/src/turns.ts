// Keeps handlers that block the event loop from starving their own worker.

import { nextTurn, now } from "./clock.js";

/** Once handlers have held the loop for this long, the next waits until the cluster has what is due. */
const HELD_MAX = 100;
/** A turn costs more than a quick handler, so the operations of one lease may share it for this long. */
const SHARED_MAX = 1;

/**
 * Lets the handler of one lease begin in each turn of the loop. A request needs several turns, so that alone would let leases expire.
 * `report` waits for the answer to the acknowledgements and extensions that are due, for at most the given time.
 */
export class Turns {
  /** Settles when the turn of the last caller has ended. */
  #last = Promise.resolve();
  /** The lease that has this turn, and since when. */
  #holder: object | undefined;
  #began = 0;
  #held = 0;

  constructor(private readonly report: (limit: number) => Promise<void>) {}

  /** Settles when those who wait now have had their turns. */
  passed(): Promise<void> {
    return this.#last;
  }

  isStillWith(lease: object): boolean {
    return this.#holder === lease && now() - this.#began < SHARED_MAX;
  }

  take(lease: object): Promise<void> {
    const turn = this.#last.then(async () => {
      if (this.#held < HELD_MAX) return;
      // With this limit, an outage at most halves the speed of the handlers.
      await this.report(this.#held);
      this.#held = 0;
    });
    this.#last = turn.then(async () => {
      this.#holder = lease;
      this.#began = now();
      await nextTurn();
      this.#holder = undefined;
      this.#held += now() - this.#began;
    });
    return turn;
  }
}
