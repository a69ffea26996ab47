// Makes the attempts of appends. All attempts that may take effect have one sequence or one key, so the cluster appends at most once.

import { attach, ATTACHMENTS } from "./attachments.js";
import { aborted, type Attempts, type Cluster, type Request } from "./cluster.js";
import { Failure, problemFailure } from "./failure.js";
import { OptionalRoute } from "./route.js";
import { Session, type Ticket } from "./session.js";
import { type Part, Sharing } from "./sharing.js";
import type { Submission, WireAppended } from "./submission.js";

/** Longer submissions gain nothing from a shared request. */
const SHARED_BYTES_MAX = 64 << 10;
/** With the last submission, and three bytes for a character, a request stays below the 1 MiB that proxies often allow. */
const REQUEST_BYTES_MAX = 256 << 10;
const STUCK_AFTER = 1_000;
const TOO_LARGE = 413;
/** The session has ended, or belongs to another identity. */
const SESSION_REFUSALS = ["SESSION_EXPIRED", "FORBIDDEN"];

/** An append in progress. It has a key, or gets a ticket when it is first sent. */
export interface AppendCall {
  readonly submission: Submission;
  readonly waits: boolean;
  readonly attempts: Attempts;
  key?: string;
  ticket?: Ticket;
  /** The cluster has refused its first session. */
  wasRefused?: boolean;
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
  /** For new submissions. Earlier ones stay in their own. */
  #session: Session | undefined;
  /** By their opener. */
  readonly #openings = new Map<unknown, Promise<Session>>();

  constructor(readonly cluster: Cluster) {}

  async attempt(call: AppendCall, address: string, signal: AbortSignal): Promise<WireAppended> {
    const headers = await this.cluster.callerAuthorization(signal);
    for (;;) {
      // A call that may be in its session has to stay there.
      const mayMove = !call.attempts.isUncertain;
      if (this.#route.isMissing && mayMove) {
        endTicket(call);
        call.key ??= randomKey();
      }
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
        if (this.#session === call.ticket.session) this.#session = undefined;
        if (!mayMove || error.isUncertain || call.wasRefused) throw error;
        call.wasRefused = true;
        endTicket(call);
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
    const kind = call.key === undefined ? `session ${call.ticket?.session.id ?? ""} ${call.wasRefused}` : "key";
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
    let session = isNew ? this.#sessionFor(first) : undefined;
    // A submission whose outcome is unknown holds up all later sequences, so a session can run out of room for good.
    while (isNew && (session?.room ?? 0) < parts.length) session = await this.#open(first, signal);
    const [head, ...tail] = parts.filter((part) => !part.signal.aborted);
    if (!head) return [];
    const sent: [AppendPart, ...AppendPart[]] = [head, ...tail];
    for (const part of sent) {
      part.call.ticket ??= session?.begin();
      part.isSent = true;
    }
    const response = await this.cluster.send(first.address, toSharedRequest(sent), signal);
    const { outcomes } = (await response.json()) as { outcomes?: Outcome[] };
    if (outcomes?.length !== sent.length) throw Failure.ofStranger(first.address);
    const byPart = new Map(sent.map((part, at) => [part, outcomes[at]]));
    return parts.map((part) => byPart.get(part));
  }

  /** Without shared requests, the application's `fetch` may give each call another identity. */
  #opener({ call, headers }: AppendPart): unknown {
    return call.wasRefused && !this.cluster.sharesRequests ? call : headers.authorization;
  }

  /** Another token is usually a renewed one of the same identity. So only a refused call insists on a session of its own token. */
  #sessionFor(part: AppendPart): Session | undefined {
    return !part.call.wasRefused || this.#session?.opener === this.#opener(part) ? this.#session : undefined;
  }

  /** Concurrent callers open one session. */
  async #open(part: AppendPart, signal: AbortSignal): Promise<Session> {
    const opener = this.#opener(part);
    const opening = this.#openings.get(opener) ?? this.#requestSession(part, opener, signal).finally(() => this.#openings.delete(opener));
    this.#openings.set(opener, opening);
    const session = await Promise.race([opening, aborted(signal)]);
    if (!session) throw new Failure(`${part.address}: no answer`, "");
    return session;
  }

  async #requestSession({ address, headers }: AppendPart, opener: unknown, signal: AbortSignal): Promise<Session> {
    try {
      const response = await this.cluster.send(address, { action: "append", method: "POST", path: "/v1/sessions", headers }, signal);
      const { client_id: id } = (await response.json()) as { client_id?: unknown };
      if (typeof id !== "string") throw Failure.ofStranger(address);
      this.#session = new Session(id, opener);
      return this.#session;
    } catch (error) {
      // Callers that are at other nodes get it too.
      throw this.cluster.toFailure(address, error);
    }
  }

  async #submit(call: AppendCall, address: string, credentials: Part["headers"], signal: AbortSignal): Promise<WireAppended> {
    const headers = { ...credentials, "content-type": "application/json", "idempotency-key": JSON.stringify(call.key) };
    const response = await this.cluster.send(address, toRequest("/v1/submissions", call, headers, `{${call.submission.fields()}}`), signal);
    return (await response.json()) as WireAppended;
  }
}
