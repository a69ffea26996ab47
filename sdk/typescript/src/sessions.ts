// Has the sessions for new submissions. Earlier ones stay in their own.
//
// A session belongs to one identity, so each token has its own.

import { now } from "./clock.js";
import { aborted, type Cluster } from "./cluster.js";
import { Failure } from "./failure.js";
import { Session } from "./session.js";
import type { Part } from "./sharing.js";

const SESSIONS_MAX = 64;
/** Each new session may evict that of another client, and an application may have a new token for every call. */
const OPENINGS_MAX = 16;
const OPENINGS_PERIOD = 60_000;

type Authorization = string | undefined;

export class Sessions {
  /** The oldest is first. */
  readonly #current = new Map<Authorization, Session>();
  readonly #openings = new Map<Authorization, Promise<void>>();
  /** The times of the recent openings. */
  #openedAt: number[] = [];

  constructor(private readonly cluster: Cluster) {}

  /** A submission whose outcome is unknown holds up all later sequences, so a session can run out of room for good. */
  withRoom({ headers }: Part, sequences: number): Session | undefined {
    const session = this.#current.get(headers.authorization);
    return session && session.room >= sequences ? session : undefined;
  }

  /** Concurrent callers with one token open one session. Returns false if the submission has to do without. */
  async open(part: Part, signal: AbortSignal): Promise<boolean> {
    const { authorization } = part.headers;
    let opening = this.#openings.get(authorization);
    if (!opening) {
      if (!this.#mayOpen()) return false;
      opening = this.#request(part, signal).finally(() => this.#openings.delete(authorization));
      this.#openings.set(authorization, opening);
    }
    await Promise.race([opening, aborted(signal)]);
    if (signal.aborted) throw new Failure(`${part.address}: no answer`, "");
    return true;
  }

  /** For a session that has ended, or belongs to another identity. */
  leave(session: Session): void {
    for (const [authorization, current] of this.#current) {
      if (current === session) this.#current.delete(authorization);
    }
  }

  #mayOpen(): boolean {
    this.#openedAt = this.#openedAt.filter((time) => now() - time < OPENINGS_PERIOD);
    return !this.cluster.hidesIdentities && this.#openedAt.length + this.#openings.size < OPENINGS_MAX;
  }

  async #request({ address, headers }: Part, signal: AbortSignal): Promise<void> {
    try {
      const response = await this.cluster.send(address, { action: "append", method: "POST", path: "/v1/sessions", headers }, signal);
      const { client_id: id } = (await response.json()) as { client_id?: unknown };
      if (typeof id !== "string") throw Failure.ofStranger(address);
      this.#add(headers.authorization, new Session(id));
    } catch (error) {
      // Callers that are at other nodes get it too.
      throw this.cluster.toFailure(address, error);
    }
  }

  #add(authorization: Authorization, session: Session): void {
    this.#openedAt.push(now());
    this.#current.delete(authorization);
    this.#current.set(authorization, session);
    if (this.#current.size > SESSIONS_MAX) this.#current.delete(this.#current.keys().next().value);
  }
}
