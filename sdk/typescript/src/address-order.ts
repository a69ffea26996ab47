// Node.js connects to the first IP address of a name that accepts. A frozen node accepts too, and would get every attempt.

import { requireBuiltin } from "./runtime.js";

type Lookup = import("node:net").LookupFunction;

/** Puts the addresses of one name that have failed last. */
export class AddressOrder {
  /** Among those of the last resolution, with the latest failure last. */
  #failed: string[] = [];
  #hasSeveral = false;

  /** Returns whether there is another address to try first from now on. */
  avoid(address: string | undefined): boolean {
    if (address === undefined || !this.#hasSeveral) return false;
    this.#failed = [...this.#failed.filter((other) => other !== address), address];
    return true;
  }

  readonly lookup: Lookup = (host, options, done) => {
    requireBuiltin("dns").lookup(host, { ...options, all: true }, (error, found) => {
      if (error) return done(error, []);
      this.#hasSeveral = found.length > 1;
      this.#failed = this.#failed.filter((address) => found.some((it) => it.address === address));
      const sorted = found.toSorted((one, other) => this.#failed.indexOf(one.address) - this.#failed.indexOf(other.address));
      done(null, options.all ? sorted : (sorted[0]?.address ?? ""), sorted[0]?.family);
    });
  };
}
