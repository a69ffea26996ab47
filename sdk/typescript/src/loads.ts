// Gets the pages of reads. A load is a read of exact subjects or of tags, whose first attempt shares `POST /v1/reads` with concurrent ones.
// Everything else uses `GET /v1/operations`, and so does a load that the shared request has not served, which then gets its own error.

import { ACCEPT_ATTACHMENTS, detach, type Detached } from "./attachments.js";
import type { Cluster, Request } from "./cluster.js";
import { Failure } from "./failure.js";
import { fromWire, type Operation, type WireOperation } from "./operation.js";
import type { CallOptions } from "./options.js";
import { OptionalRoute } from "./route.js";
import { type Part, Sharing } from "./sharing.js";

/** In characters. A request stays below the node's 128 KiB even if each takes three bytes. */
const REQUEST_LENGTH_MAX = 32 << 10;
const LOAD_LENGTH_MAX = 8 << 10;
const STUCK_AFTER = 250;

export interface Page<Item = Operation> {
  operations: Item[];
  /** An outcome of a shared request has none, because it is complete. */
  next?: number | null;
  searched_through: number;
  expired_through?: number;
  expiry_checksum?: number;
}

interface LoadPart extends Part {
  json: string;
}

function toPage(wire: Partial<Page<WireOperation>>, attachments: Detached<unknown>["attachments"]): Page | undefined {
  if (!Array.isArray(wire.operations)) return undefined;
  return { ...(wire as Page<WireOperation>), operations: wire.operations.map((it) => fromWire(it, attachments.next().value)) };
}

/** The values of a parameter, unless it has none. */
function toList(parameter: NonNullable<Request["query"]>[string]): string[] | undefined {
  const values = [parameter ?? []].flat().map(String);
  return values.length > 0 ? values : undefined;
}

/** The read in JSON, if the query is that of a load. JSON would turn a number such as NaN into null, which selects more. */
function toLoad(query: Request["query"] = {}): string | undefined {
  const { subject, prefix, tags, since, until, to, from, last, expired_through, expiry_checksum, skip_expired } = query;
  const [subjects, prefixes, alternatives] = [subject, prefix, tags].map(toList);
  const isLoad = alternatives !== undefined || (subjects !== undefined && prefixes === undefined);
  const hasIndexes = [from, last, expired_through, expiry_checksum].every((it) => it === undefined || Number.isSafeInteger(it));
  if (!isLoad || !hasIndexes || [since, until, to].some((it) => it !== undefined)) return undefined;
  const filter = { subjects, prefixes, tags: alternatives?.map((alternative) => alternative.split(",")) };
  const json = JSON.stringify({ ...filter, from, last, expired_through, expiry_checksum, skip_expired });
  return json.length <= LOAD_LENGTH_MAX ? json : undefined;
}

export class Loads {
  readonly #route = new OptionalRoute();
  readonly #sharing = new Sharing<LoadPart, Page>({
    requestBytesMax: REQUEST_LENGTH_MAX,
    stuckAfter: STUCK_AFTER,
    send: (parts, signal) => this.#loadMany(parts, signal),
  });

  constructor(private readonly cluster: Cluster) {}

  /** `query` has the parameters of `GET /v1/operations`. The rest of a long read is not worth an attempt in a shared request. */
  page(query: Request["query"], position: "first" | "further", options: CallOptions): Promise<Page> {
    const request = { action: "read", path: "/v1/operations", query };
    let load = position === "first" && this.cluster.sharesRequests && !this.#route.isMissing ? toLoad(query) : undefined;
    return this.cluster.repeat(request, options, async (address, _, signal) => {
      const json = load;
      load = undefined;
      if (json === undefined) return this.#get(address, request, {}, signal);
      const headers = await this.cluster.callerAuthorization(signal);
      return this.#sharing.run({ address, headers, json, bytes: json.length }, "", signal, () => this.#get(address, request, headers, signal));
    });
  }

  async #get(address: string, request: Request, headers: Part["headers"], signal: AbortSignal): Promise<Page> {
    const whole = { ...request, query: { ...request.query, page: true }, headers: { ...headers, ...ACCEPT_ATTACHMENTS } };
    const { document, attachments } = await detach<Page<WireOperation>>(await this.cluster.send(address, whole, signal));
    const page = toPage(document, attachments);
    if (page?.next === undefined) throw Failure.ofStranger(address);
    return page;
  }

  async #loadMany(parts: [LoadPart, ...LoadPart[]], signal: AbortSignal): Promise<(Page | undefined)[]> {
    const [{ address, headers }] = parts;
    const request: Request = {
      action: "read",
      method: "POST",
      path: "/v1/reads",
      headers: { ...headers, ...ACCEPT_ATTACHMENTS, "content-type": "application/json" },
      body: `{"reads":[${parts.map(({ json }) => json).join()}]}`,
    };
    try {
      const response = await this.cluster.send(address, request, signal);
      const { document, attachments } = await detach<{ outcomes?: Partial<Page<WireOperation>>[] }>(response);
      if (document.outcomes?.length !== parts.length) throw Failure.ofStranger(address);
      return document.outcomes.map((outcome) => toPage(outcome, attachments));
    } catch (error) {
      if (this.#route.observe(error) || (error instanceof Failure && error.isFinal)) return [];
      throw error;
    }
  }
}
