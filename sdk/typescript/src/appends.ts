// Makes the attempts of appends. All attempts that may take effect have one sequence or one key, so the cluster appends at most once.

import { attach, ATTACHMENTS } from "./attachments.js";
import type { Attempts, Cluster, Request } from "./cluster.js";
import { Failure, problemFailure } from "./failure.js";
import { OptionalRoute } from "./route.js";
import type { Session, Ticket } from "./session.js";
import { Sessions } from "./sessions.js";
import { type Part, Sharing } from "./sharing.js";
import type { Submission, WireAppended } from "./submission.js";

/** Longer submissions gain nothing from a shared request. */
const SHARED_BYTES_MAX = 64 << 10;
/** With the last submission, and three bytes for a character, a request stays below the 1 MiB that proxies often allow. */
const REQUEST_BYTES_MAX = 256 << 10;
const STUCK_AFTER = 1_000;
const TOO_LARGE = 413;
/** The session has ended, or may belong to an identity that the client had before. */
const SESSION_REFUSALS = ["SESSION_EXPIRED", "FORBIDDEN"];

/** An append in progress. It has a key, or gets a ticket or a key when it is first sent. */
export interface AppendCall {
  readonly submission: Submission;
  readonly waits: boolean;
  readonly attempts: Attempts;
  key?: string;
  ticket?: Ticket;
  /** The last session in which the cluster has refused it. */
  refusedIn?: Session;
}

interface AppendPart extends Part {
  call: AppendCall;
  /** The attempt ends with it. */
  signal: AbortSignal;
  isSent: boolean;
}

type Outcome = WireAppended & { problem?: Record<string, unknown> };

/** `crypto.randomUUID` is missing on pages without TLS. */
export function randomKey(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** For a call that is in the log, or certainly not. */
export function endTicket(call: AppendCall): void {
  call.ticket?.session.end(call.ticket.sequence);
  call.ticket = undefined;
}

/** While nothing is appended, any new key is safe. */
function moveToKey(call: AppendCall): void {
  endTicket(call);
  call.key ??= randomKey();
}

function toRequest(path: string, { waits }: AppendCall, headers: Request["headers"], body: Request["body"]): Request {
  // The node says that the operations are committed before the client leaves it as silent.
  return { action: "append", method: "POST", path, query: waits ? { wait: "executed", timeout: "2s" } : {}, headers, body };
}

/** All parts are in one session, or have keys. */
function toSharedRequest(parts: [AppendPart, ...AppendPart[]]): Request {
  const [{ call: first, headers }] = parts;
  const attachments: Uint8Array[] = [];
  const submissions = parts.map(({ call: { submission, ticket, key } }) => {
    const name = ticket ? `"sequence":${ticket.sequence}` : `"idempotency_key":${JSON.stringify(key)}`;
    return `{${name},${submission.fields(attachments)}}`;
  });
  const session = first.ticket?.session;
  const start = session ? `"client_id":${JSON.stringify(session.id)},"acknowledged_through":${session.acknowledged},` : "";
  const json = `{${start}"submissions":[${submissions.join()}]}`;
  const [type, body] = attachments.length > 0 ? [ATTACHMENTS, attach(json, attachments)] : ["application/json", json];
  return toRequest("/v1/appends", first, { ...headers, "content-type": type }, body);
}

export class Appends {
  readonly #route = new OptionalRoute();
  readonly #sharing = new Sharing<AppendPart, Outcome>({
    requestBytesMax: REQUEST_BYTES_MAX,
    stuckAfter: STUCK_AFTER,
    send: (parts, signal) =>
      this.#post(parts, signal).catch((error: unknown) => {
        // A proxy may still pass them one by one.
        if (error instanceof Failure && error.status === TOO_LARGE) return [];
        throw error;
      }),
  });
  readonly #sessions: Sessions;

  constructor(readonly cluster: Cluster) {
    this.#sessions = new Sessions(cluster);
  }

  /**
   * `FORBIDDEN` is the reason both for a subject and for the session of another identity. So such a call goes on with a key, and only
   * its success shows that the session was the cause.
   */
  async attempt(call: AppendCall, address: string, signal: AbortSignal): Promise<WireAppended> {
    const appended = await this.#attempt(call, address, signal);
    if (call.refusedIn) this.#sessions.leave(call.refusedIn);
    return appended;
  }

  async #attempt(call: AppendCall, address: string, signal: AbortSignal): Promise<WireAppended> {
    const headers = await this.cluster.callerAuthorization(signal);
    for (;;) {
      // A call that may be in its session has to stay there.
      const mayMove = !call.attempts.isUncertain;
      if (this.#route.isMissing && mayMove) moveToKey(call);
      // A node without the route may also break the connection while the body arrives.
      if (call.key !== undefined && (this.#route.isMissing || call.attempts.best)) return this.#submit(call, address, headers, signal);
      try {
        return await this.#append({ call, address, headers, signal, bytes: call.submission.bytes, isSent: false });
      } catch (error) {
        if (this.#route.observe(error)) {
          if (mayMove) continue;
          throw new Failure(`${address}: it lacks /v1/appends, where this append has to be repeated`, "");
        }
        if (!call.ticket || !(error instanceof Failure) || !SESSION_REFUSALS.includes(error.reason)) throw error;
        const { session } = call.ticket;
        const hasExpired = error.reason === "SESSION_EXPIRED";
        if (hasExpired) this.#sessions.leave(session);
        if (!mayMove || error.isUncertain) throw error;
        if (hasExpired && !call.refusedIn) endTicket(call);
        else moveToKey(call);
        call.refusedIn = session;
      }
    }
  }

  /** An append that waits for execution shares no request, because a slow operation would hold up the results of the others. */
  async #append(part: AppendPart): Promise<WireAppended> {
    const { call, address, signal } = part;
    const alone = async (): Promise<Outcome> => {
      const [outcome] = await this.#post([part], signal);
      if (!outcome) throw new Failure(`${address}: no answer`, "");
      return outcome;
    };
    const isShared = this.cluster.sharesRequests && !call.waits && part.bytes <= SHARED_BYTES_MAX;
    const kind = call.key === undefined ? `session ${call.ticket?.session.id ?? ""}` : "key";
    let outcome: Outcome;
    try {
      outcome = await (isShared ? this.#sharing.run(part, kind, signal, alone) : alone());
    } catch (error) {
      if (part.isSent) throw error;
      // Other callers may have the same failure.
      throw this.cluster.toFailure(address, error).withoutEffect();
    }
    if (outcome.problem) throw problemFailure(address, outcome.problem);
    return outcome;
  }

  /** Sends the parts whose callers still wait, and returns an outcome for each of them. */
  async #post(parts: [AppendPart, ...AppendPart[]], signal: AbortSignal): Promise<(Outcome | undefined)[]> {
    const [first] = parts;
    const isNew = first.call.key === undefined && !first.call.ticket;
    let session: Session | undefined;
    if (isNew) {
      do session = this.#sessions.withRoom(first, parts.length);
      while (!session && (await this.#sessions.open(first, signal)));
    }
    const [head, ...tail] = parts.filter((part) => !part.signal.aborted);
    if (!head) return [];
    const sent: [AppendPart, ...AppendPart[]] = [head, ...tail];
    for (const part of sent) {
      if (session) part.call.ticket = session.begin();
      else if (isNew) moveToKey(part.call);
      part.isSent = true;
    }
    const response = await this.cluster.send(first.address, toSharedRequest(sent), signal);
    const { outcomes } = (await response.json()) as { outcomes?: Outcome[] };
    if (outcomes?.length !== sent.length) throw Failure.ofStranger(first.address);
    const byPart = new Map(sent.map((part, at) => [part, outcomes[at]]));
    return parts.map((part) => byPart.get(part));
  }

  async #submit(call: AppendCall, address: string, credentials: Part["headers"], signal: AbortSignal): Promise<WireAppended> {
    const headers = { ...credentials, "content-type": "application/json", "idempotency-key": JSON.stringify(call.key) };
    const response = await this.cluster.send(address, toRequest("/v1/submissions", call, headers, `{${call.submission.fields()}}`), signal);
    return (await response.json()) as WireAppended;
  }
}
