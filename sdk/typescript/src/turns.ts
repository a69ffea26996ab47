// Keeps handlers that block the event loop from starving their own worker.

import { nextTurn, now } from "./clock.js";

/** Once handlers have held the loop for this long, the next waits until the cluster has what is due. */
const HELD_MAX = 100;

/**
 * Lets one handler begin in each turn of the loop. A request needs several turns, so that alone would let leases expire. `report` waits
 * for the answer to the acknowledgements and extensions that are due, for at most the given time.
 */
export class Turns {
  /** Settles when the turn of the last caller has ended. */
  #last = Promise.resolve();
  #held = 0;

  constructor(private readonly report: (limit: number) => Promise<void>) {}

  take(): Promise<void> {
    const turn = this.#last.then(async () => {
      if (this.#held < HELD_MAX) return;
      // With this limit, an outage at most halves the speed of the handlers.
      await this.report(this.#held);
      this.#held = 0;
    });
    this.#last = turn.then(async () => {
      const began = now();
      await nextTurn();
      this.#held += now() - began;
    });
    return turn;
  }
}
