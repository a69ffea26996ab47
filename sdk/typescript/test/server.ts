// Two nodes that share a log in memory. They keep the contract of keys, conditions, pages and event IDs, and misbehave as they are told.

import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";

/** The way in which a node treats a request. */
export interface Trick {
  /** It answers with this problem. Without a reason, a proxy answers. */
  status?: number;
  reason?: string;
  appended?: "no" | "unknown";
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

const PAGE = 2;

export class Nodes {
  log: Logged[] = [];
  requests = 0;
  /** The tricks for the next requests, and for all after them. */
  next: Trick[] = [];
  always: Trick | undefined;
  /** The node that has lost contact with the other. */
  isolated: number | undefined;
  readonly #keys = new Map<unknown, number>();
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
    Object.assign(this, { next: [...next], always, requests: 0, isolated: undefined });
    this.log = subjects.map((subject, before) => ({ index: before + 1, subject, data: "ä" }));
  }

  async #serve(node: number, request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.setHeader("access-control-allow-origin", "*").setHeader("access-control-allow-headers", "*");
    if (request.method === "OPTIONS") return void response.setHeader("access-control-allow-methods", "PUT").end();
    if (request.method === "PUT") return void response.end('{"lease_timeout": "30s"}');
    const body = await text(request).catch(() => undefined);
    if (body === undefined) return;
    this.requests++;
    const trick: Trick = node === this.isolated ? { status: 503, reason: "NO_LEADER" } : (this.next.shift() ?? this.always ?? {});
    const { pathname, searchParams: query } = new URL(request.url ?? "", "http://node");
    const send = (status: number, answer: object): void => void response.writeHead(status).end(JSON.stringify(answer));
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

    const appends = pathname === "/v1/submissions" && (trick.appends || !(trick.status || trick.ends));
    const [status, answer] = appends
      ? this.#append(request.headers["idempotency-key"], body, query.has("wait"), trick.cause)
      : [200, { operations: found.slice(0, PAGE), next: found[PAGE]?.index ?? null, searched_through: this.log.length }];
    if (trick.status) send(trick.status, trick.reason ? problem : {});
    else if (trick.ends === "broken") response.write("{", () => response.socket?.end());
    else if (trick.ends === "early") response.end("{}");
    else if (!trick.ends) send(status, answer);
  }

  #append(key: unknown, body: string, waits: boolean, cause: string | undefined): [number, object] {
    const { operations, conditions } = JSON.parse(body) as { operations: Logged[]; conditions: { subject: string; unchanged_since: number }[] };
    if (key === undefined || !this.#keys.has(key)) {
      const changed = this.log.find((it) => conditions.some((given) => given.subject === it.subject && it.index > given.unchanged_since));
      if (changed) return [412, { reason: "CONDITION_FAILED", appended: "no", subject: changed.subject, index: changed.index }];
      this.#keys.set(key, this.log.length + 1);
      for (const operation of operations) this.log.push({ ...operation, index: this.log.length + 1 });
    }
    const committed = { first_index: this.#keys.get(key) };
    if (!waits) return [200, committed];
    if (cause) return [202, { ...committed, executed: false, cause }];
    return [200, { ...committed, executed: true, results: operations.map(({ data }) => (data === "silent" ? null : { result: `did ${data}` })) }];
  }
}
