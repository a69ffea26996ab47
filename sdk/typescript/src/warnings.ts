import { now } from "./clock.js";
import type { Logger } from "./options.js";

const LINES_PER_PERIOD = 10;
const PERIOD = 10_000;

/** Logs warnings of one kind, at a bounded rate. A line says how many were omitted before it. */
export class Warnings {
  #periodEnds = 0;
  #lines = 0;
  #omitted = 0;

  constructor(private readonly logger: Logger) {}

  warn(message: string): void {
    if (now() >= this.#periodEnds) {
      this.#periodEnds = now() + PERIOD;
      this.#lines = 0;
    }
    if (this.#lines++ >= LINES_PER_PERIOD) {
      this.#omitted++;
      return;
    }
    this.logger.warn(this.#omitted > 0 ? `${message} (${this.#omitted} such lines were omitted)` : message);
    this.#omitted = 0;
  }
}
