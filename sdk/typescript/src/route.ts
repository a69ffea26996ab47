// Remembers that a route is missing, because a node is of the last release, or a proxy does not pass it.

import { now } from "./clock.js";
import { Failure } from "./failure.js";

/** The route is tried again after this time, because the cluster may have been upgraded. */
const MISSING_FOR = 60_000;
const NOT_FOUND = [404, 405];
const FORBIDDEN = 403;

export class OptionalRoute {
  #missingUntil: number | undefined;

  get isMissing(): boolean {
    return this.#missingUntil !== undefined && now() < this.#missingUntil;
  }

  /** Returns whether the error shows that the route is missing. Such a request has had no effect. */
  observe(error: unknown): error is Failure {
    if (!(error instanceof Failure)) return false;
    const isDeniedByProxy = error.status === FORBIDDEN && error.details.reason === undefined;
    if (!NOT_FOUND.includes(error.status) && !isDeniedByProxy) return false;
    this.#missingUntil = now() + MISSING_FOR;
    return true;
  }
}
