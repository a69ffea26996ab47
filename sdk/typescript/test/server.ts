// Two nodes that share a log in memory. They keep the contract of sessions, keys, conditions, pages and event IDs, and misbehave as they are told.

import { EventEmitter, once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

/** The way in which a node treats a request. */
export interface Trick {
  /** It answers with this problem. Without a reason, a proxy answers. */
  status?: number;
  reason?: string;
  appended?: "no" | "unknown";
  /** The problem is the outcome of each submission, instead of the response. */
  isOfItems?: boolean;
  /** It appends before it fails. */
  appends?: boolean;
  /** Its answer breaks off, never comes, or ends without an error. */
  ends?: "broken" | "never" | "early";
  /** A stream has this many operations before it fails. */
  after?: number;
  /** The operations are committed, and not executed for this cause. */
  cause?: string;
}

interface Logged {
  index: number;
  subject?: string;
  data: string;
  headers?: Record<string, string>;
}

interface Submission {
  operations: Logged[];
  conditions: { subject: string; unchanged_since: number }[];
  sequence?: number;
  idempotency_key?: string;
}

interface Appends {
  submissions: Submission[];
  client_id?: string;
  acknowledged_through?: number;
}

type Outcome = Record<string, unknown> & { problem?: { status: number } & Record<string, unknown> };

const PAGE = 2;
const LATER_ROUTES = ["/v1/sessions", "/v1/appends", "/v1/reads"];
/** A shared request does not serve a load of the first subject, and no request serves one of the second. */
export const LONG_SUBJECT = "long";
export const FORBIDDEN_SUBJECT = "forbidden";

function rejected(status: number, reason: string, more: object = {}): Outcome {
  return { problem: { status, reason, appended: "no", ...more } };
}

export class Nodes {
  log: Logged[] = [];
  requests = 0;
  /** The tricks for the next requests, and for all after them. */
  next: Trick[] = [];
  always: Trick | undefined;
  /** The node that has lost contact with the other. */
  isolated: number | undefined;
  /** The number of items in each request to `/v1/appends` and `/v1/reads`. */
  sizes: number[] = [];
  /** The idempotency keys that have arrived. */
  keys: string[] = [];
  /** The nodes are of the last release while this holds. */
  lacksRoutes: () => boolean = () => false;
  /** Successful responses wait for it. `arrivals` has the event `request` once a request has had its effect. */
  held: Promise<unknown> | undefined;
  readonly arrivals = new EventEmitter();
  /** For each open session, the sequence through which it is acknowledged. */
  readonly sessions = new Map<string, number>();
  /** By key, or by session and sequence. */
  readonly #firstIndexes = new Map<string, number>();
  readonly #servers: Server[] = [0, 1, 2].map((node) => createServer((request, response) => void this.#serve(node, request, response)));

  /** Returns the addresses, of which the first is dead. */
  async start(): Promise<string[]> {
    await Promise.all(this.#servers.map((server) => once(server.listen(0, "127.0.0.1"), "listening")));
    const addresses = this.#servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
    this.#servers[0]?.close();
    return addresses;
  }

  stop(): void {
    for (const server of this.#servers) server.close().closeAllConnections();
  }

  begin(next: Trick[] = [], always?: Trick, subjects: string[] = []): void {
    Object.assign(this, { next: [...next], always, requests: 0, isolated: undefined, sizes: [], keys: [], held: undefined });
    this.log = subjects.map((subject, before) => ({ index: before + 1, subject, data: "ä" }));
  }

  async #serve(node: number, request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.setHeader("access-control-allow-origin", "*").setHeader("access-control-allow-headers", "*");
    if (request.method === "OPTIONS") return void response.setHeader("access-control-allow-methods", "PUT").end();
    if (request.method === "PUT") return void response.end('{"lease_timeout": "30s"}');
    const body = await text(request).catch(() => undefined);
    if (body === undefined) return;
    const { pathname, searchParams: query } = new URL(request.url ?? "", "http://node");
    const send = (status: number, answer: object): void => void response.writeHead(status).end(JSON.stringify(answer));
    if (LATER_ROUTES.includes(pathname) && this.lacksRoutes()) return send(404, { status: 404, reason: "INVALID_REQUEST" });
    if (pathname === "/v1/sessions") return send(200, { client_id: this.#openSession() });
    if (query.get("subject") === FORBIDDEN_SUBJECT) return send(403, { status: 403, reason: "FORBIDDEN" });
    this.requests++;
    const trick: Trick = node === this.isolated ? { status: 503, reason: "NO_LEADER" } : (this.next.shift() ?? this.always ?? {});
    const problem = { status: trick.status, reason: trick.reason, detail: "the scenario says so", appended: trick.appended ?? "no" };

    const from = Number(request.headers["last-event-id"] ?? Number(query.get("from") ?? 1) - 1) + 1;
    const subjects = query.getAll("subject");
    const prefixes = query.getAll("prefix");
    const matches = ({ subject = "" }: Logged): boolean =>
      subjects.length + prefixes.length === 0 || subjects.includes(subject) || prefixes.some((it) => subject.startsWith(it));
    const found = this.log.filter((it) => it.index >= from && matches(it));
    const isTemporary = trick.status === 429 || trick.status === 503;
    if (request.headers.accept === "text/event-stream" && (!trick.status || trick.after || isTemporary)) {
      const events = found.map((it) => `id: ${it.index}\ndata: ${JSON.stringify(it)}\n\n`);
      const sent = events.slice(0, trick.after ?? (trick.status || trick.ends ? 0 : Infinity));
      response.write(sent.join(""));
      if (isTemporary) response.end(`: ${trick.reason}\nevent: reconnect\ndata:\nretry: 1000\n\n`);
      else if (trick.status) response.end(`event: problem\ndata: ${JSON.stringify(problem)}\n\n`);
      // The last event lacks only its empty line.
      else if (trick.ends === "broken") response.write(events[sent.length]?.slice(0, -1) ?? "", () => response.socket?.end());
      else if (trick.ends === "early") response.end();
      return;
    }

    const appends = trick.appends || !(trick.status || trick.ends);
    const append = (submission: Submission, of: Partial<Appends>): Outcome =>
      appends ? this.#append(submission, of, query.has("wait"), trick.cause) : { problem: { ...problem, status: trick.status ?? 0 } };
    let answer: Outcome = { operations: found.slice(0, PAGE), next: found[PAGE]?.index ?? null, searched_through: this.log.length };
    if (pathname === "/v1/submissions") {
      const key = JSON.parse(String(request.headers["idempotency-key"])) as string;
      answer = append({ ...(JSON.parse(body) as Submission), idempotency_key: key }, {});
    } else if (pathname === "/v1/appends") {
      const given = JSON.parse(body) as Appends;
      this.sizes.push(given.submissions.length);
      answer = { outcomes: given.submissions.map((it) => append(it, given)) };
    } else if (pathname === "/v1/reads") {
      const { reads } = JSON.parse(body) as { reads: { subjects: string[]; from?: number }[] };
      this.sizes.push(reads.length);
      answer = { outcomes: reads.map((it) => this.#load(it.subjects, it.from)) };
    }
    const { held } = this;
    this.arrivals.emit("request");
    if (trick.status && !(trick.isOfItems && answer.outcomes)) send(trick.status, trick.reason ? problem : {});
    else if (trick.ends === "broken") response.write("{", () => response.socket?.end());
    else if (trick.ends === "early") response.end("{}");
    else if (!trick.ends) void Promise.resolve(held).then(() => send(answer.problem?.status ?? 200, answer.problem ?? answer));
  }

  #openSession(): string {
    const id = `~${crypto.randomUUID()}`;
    this.sessions.set(id, 0);
    return id;
  }

  #load(subjects: string[], from = 1): Outcome {
    if (subjects.includes(LONG_SUBJECT)) return { needs_stream: true };
    if (subjects.includes(FORBIDDEN_SUBJECT)) return rejected(403, "FORBIDDEN");
    return { operations: this.log.filter(({ index, subject = "" }) => index >= from && subjects.includes(subject)), searched_through: this.log.length };
  }

  #append(submission: Submission, { client_id: id, acknowledged_through: through = 0 }: Partial<Appends>, waits: boolean, cause?: string): Outcome {
    const { operations, conditions, sequence = 0, idempotency_key: key } = submission;
    if (key !== undefined) this.keys.push(key);
    if (id !== undefined) {
      const before = this.sessions.get(id);
      if (before === undefined) return rejected(410, "SESSION_EXPIRED");
      this.sessions.set(id, Math.max(before, through));
      if (sequence <= Math.max(before, through)) return rejected(410, "SEQUENCE_FORGOTTEN", { appended: "unknown" });
    }
    const name = key ?? `${id} ${sequence}`;
    if (!this.#firstIndexes.has(name)) {
      const changed = this.log.find((it) => conditions.some((given) => given.subject === it.subject && it.index > given.unchanged_since));
      if (changed) return rejected(412, "CONDITION_FAILED", { subject: changed.subject, index: changed.index });
      this.#firstIndexes.set(name, this.log.length + 1);
      for (const operation of operations) this.log.push({ ...operation, index: this.log.length + 1 });
    }
    const committed = { first_index: this.#firstIndexes.get(name) };
    if (!waits) return committed;
    if (cause) return { ...committed, executed: false, cause };
    return { ...committed, executed: true, results: operations.map(({ data }) => (data === "silent" ? null : { result: `did ${data}` })) };
  }
}
