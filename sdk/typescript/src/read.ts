// Reads, follows and lists. Each continues at any node, and never passes off a part of the log as all of it.

import { now } from "./clock.js";
import { aborted, Attempts, type Cluster, Limit, type Request, sleep } from "./cluster.js";
import { Failure, refusal } from "./failure.js";
import { copyFilter, type Filter, filterMistake } from "./filter.js";
import type { Loads } from "./loads.js";
import { strayKey } from "./mistakes.js";
import { fromWire, type Operation, type WireOperation } from "./operation.js";
import type { CallOptions } from "./options.js";

export interface Selection extends Filter {
  /** The first index; by default 1. */
  from?: number;
  /** The last index; by default the end of the log. */
  to?: number;
  /** Begin with the first operation at or after this time. */
  since?: Date | string;
  /** End a read before the first operation at or after this time. `follow` refuses it. */
  until?: Date | string;
  /** Begin with the last so many operations. */
  last?: number;
  /** Pass over expired operations instead of throwing an `ExpiredError`, also over those that expire meanwhile. */
  skipExpired?: boolean;
  /** To continue an earlier call: its `expiredThrough`. The call passes over only the operations that had expired then. */
  expiredThrough?: number;
  /** The `expiryChecksum` of the same call. */
  expiryChecksum?: number;
}

export interface History {
  operations: Operation[];
  /** The index to use in `unchangedSince`. */
  searchedThrough: number;
  /** Present if operations up to this index may be missing, because they have expired. */
  expiredThrough?: number;
  /** Pass this on with `expiredThrough`, so that the next call notices what any rule has expired since. */
  expiryChecksum?: number;
}

export interface FollowOptions {
  /** Continue after the operation or batch that had this token, whatever `from`, `since` and `last` say. */
  resumeToken?: string;
  /** Begin without a leader in a cluster that allows erasure too. The operations may then have data that were erased meanwhile. */
  stale?: boolean;
  /** Ends the iteration, without an error. */
  signal?: AbortSignal;
}

export interface Followed extends Operation {
  resumeToken: string;
}

/** A part of the followed operations. It has none if it only reports progress. */
export interface Batch {
  operations: Followed[];
  /** Continues after this batch, also in another process. */
  resumeToken: string;
  /** All selected operations up to this index have been returned. */
  searchedThrough: number;
  /** As in `History`. With `skipExpired`, later operations may be missing too. */
  expiredThrough?: number;
  /** As in `History`. */
  expiryChecksum?: number;
}

export interface SubjectQuery {
  prefix?: string;
  /** Only subjects after this one. */
  after?: string;
  /** The size of a page: 100 by default, and at most 1,000. */
  limit?: number;
  /** Only operations from and up to these indexes count. */
  from?: number;
  to?: number;
  /** Add the latest operation of each subject. */
  data?: boolean;
}

export interface SubjectPage {
  subjects: { subject: string; index: number; time: string | null; operation?: Operation }[];
  /** The query for the next page, which shows the same moment. Only null ends the list. */
  next: SubjectQuery | null;
  /** `follow` continues without a gap from the index after it. */
  searchedThrough: number;
}

/** A node sends an event at least every five seconds. */
const SILENCE_MAX = 15_000;

/** Throws if the filter would select more than was meant. */
export function checkFilter(filter: Filter, options: object): void {
  const holders = [filter, options, (filter as { filter?: unknown }).filter];
  const absent = [...(filter.subjects || filter.prefixes ? [] : ["subjects", "prefixes"]), ...(filter.tags ? [] : ["tags"])];
  const mistake = filterMistake(filter) ?? absent.map((name) => strayKey(name, "the selection or the settings", holders)).find(Boolean);
  if (mistake) throw new TypeError(mistake);
}

function toQueryTime(time: Date | string | undefined): string | undefined {
  // `instanceof` would miss a real date while a test has replaced the class.
  return Object.prototype.toString.call(time) === "[object Date]" ? (time as Date).toISOString() : time?.toString();
}

function toQuery({ subjects, prefixes, tags, from, to, since, until, last }: Selection): Request["query"] {
  const filter = { subject: subjects, prefix: prefixes, tags: tags?.map((alternative) => alternative.join()) };
  return { ...filter, from, to, since: toQueryTime(since), until: toQueryTime(until), last };
}

/** The expired operations that a call passes over. */
class ExpiryTracker {
  #through: number;
  #checksum: number;

  constructor(private readonly selection: Selection) {
    this.#through = selection.expiredThrough ?? 0;
    this.#checksum = selection.expiryChecksum ?? 0;
  }

  get query(): Request["query"] {
    return {
      expired_through: this.#through || undefined,
      expiry_checksum: this.#checksum || undefined,
      skip_expired: this.selection.skipExpired || undefined,
    };
  }

  get result(): { expiredThrough?: number; expiryChecksum?: number } {
    return this.#through > 0 ? { expiredThrough: this.#through, expiryChecksum: this.#checksum } : {};
  }

  observe(through: number | string | null | undefined, checksum: typeof through): void {
    this.#through = Math.max(this.#through, Number(through) || 0);
    this.#checksum = Math.max(this.#checksum, Number(checksum) || 0);
  }
}

export async function read(loads: Loads, selection: Selection, options: CallOptions): Promise<History> {
  checkFilter(selection, options);
  selection = { ...selection, ...copyFilter(selection) };
  const operations: Operation[] = [];
  const expiry = new ExpiryTracker(selection);
  for (let position: "first" | "further" = "first"; ; position = "further") {
    const page = await loads.page({ ...toQuery(selection), ...expiry.query }, position, options);
    expiry.observe(page.expired_through, page.expiry_checksum);
    operations.push(...page.operations);
    if (!page.next) return { operations, searchedThrough: page.searched_through, ...expiry.result };
    selection = { ...selection, from: page.next, since: undefined, last: undefined };
  }
}

export async function subjects(cluster: Cluster, query: SubjectQuery, options: CallOptions): Promise<SubjectPage> {
  type Listed = { subject: string; index: number; time: string | null; operation?: WireOperation };
  type Page = { subjects: Listed[]; next: string | null; searched_through: number };
  const request = { action: "list subjects", path: "/v1/subjects", query: { ...query, prefix: query.prefix || undefined } };
  const page = await cluster.call<Page>(request, options, (it) => Array.isArray(it.subjects));
  return {
    subjects: page.subjects.map(({ operation, ...listed }) => (operation ? { ...listed, operation: fromWire(operation) } : listed)),
    next: page.next === null ? null : { ...query, after: page.next, to: page.searched_through },
    searchedThrough: page.searched_through,
  };
}

type ServerEvent = Map<string, string>;
type ArrivedBatch = Pick<Batch, "operations" | "resumeToken">;

/** The complete server-sent events in each piece of a response. Only the time without data counts towards the limit, not that of the caller. */
async function* events(body: ReadableStream<Uint8Array>, limit: Limit): AsyncGenerator<ServerEvent[]> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  // A `fetch` of the application may not pass the signal on. A stream that has failed needs no cancelling.
  aborted(limit.signal).then(() => reader.cancel()).catch(() => undefined);
  let event = new Map<string, string>();
  let rest = "";
  for (;;) {
    limit.set(SILENCE_MAX);
    const { done, value } = await reader.read();
    limit.set(Infinity);
    if (limit.signal.aborted) throw limit.signal.reason;
    if (done) return;
    const lines = decoder.decode(value, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    const complete: ServerEvent[] = [];
    for (const line of lines) {
      const colon = line.indexOf(":");
      if (colon >= 0) {
        event.set(line.slice(0, colon), line.slice(colon + 1).trim());
      } else {
        complete.push(event);
        event = new Map();
      }
    }
    yield complete;
  }
}

/** The index in the ID of an event, which is a token or a number. */
function indexOf(id: string): number {
  const digits = /^[12]\.[0-9a-f]{16}([0-9a-f]{16})/.exec(id)?.[1];
  return digits ? parseInt(digits, 16) : parseInt(id, 10) || 0;
}

/** Makes a batch of the events after `resumeToken`, up to the one that ends the stream with a failure. */
function toBatch(address: string, arrived: readonly ServerEvent[], resumeToken: string): { batch: ArrivedBatch; failure?: Failure } {
  const batch: ArrivedBatch = { operations: [], resumeToken };
  for (const event of arrived) {
    const name = event.get("event");
    const data = event.get("data");
    if (name === "problem") return { batch, failure: refusal(address, 400, data ?? "") };
    if (name === "reconnect") return { batch, failure: new Failure(`${address}: ${event.get("")}`, "") };
    batch.resumeToken = event.get("id") ?? batch.resumeToken;
    if (name === undefined && data) batch.operations.push({ ...fromWire(JSON.parse(data) as WireOperation), resumeToken: batch.resumeToken });
  }
  return { batch };
}

/** A piece of a response may end within a submission. Its operations then wait for the rest, or for progress that shows that none matches. */
class WholeSubmissions {
  #held: Followed[] = [];

  /** The operations that may be returned now, unless all of this batch has to wait. */
  add({ operations: arrived, resumeToken }: ArrivedBatch, isLast: boolean): ArrivedBatch | undefined {
    const operations = [...this.#held, ...arrived];
    const last = operations.at(-1);
    this.#held = [];
    if (isLast || !last?.submissionContinues || last.resumeToken !== resumeToken) return { operations, resumeToken };
    // With a filter, the end of an earlier submission may be missing. All operations of a submission have the same time.
    const before = operations.findLast((it) => !it.submissionContinues || it.time !== last.time);
    this.#held = operations.splice(before ? operations.indexOf(before) + 1 : 0);
    return before && { operations, resumeToken: before.resumeToken };
  }
}

export async function* follow(cluster: Cluster, selection: Selection, options: FollowOptions): AsyncGenerator<Followed, void> {
  for await (const { operations } of batches(cluster, selection, options, "anywhere")) {
    for (const operation of operations) {
      if (options.signal?.aborted) return;
      yield operation;
    }
  }
}

export function followBatches(cluster: Cluster, selection: Selection, options: FollowOptions): AsyncGenerator<Batch, void> {
  return batches(cluster, selection, options, "with a submission");
}

async function* batches(cluster: Cluster, selection: Selection, options: FollowOptions, ending: "anywhere" | "with a submission"): AsyncGenerator<Batch, void> {
  const { signal } = options;
  checkFilter(selection, options);
  const mistake = options.resumeToken === undefined && strayKey("resumeToken", "the second argument", [selection, options]);
  if (mistake) throw new TypeError(mistake);
  const query = { ...toQuery({ ...selection, ...copyFilter(selection) }), stale: options.stale };
  let { resumeToken = "" } = options;
  let attempts = new Attempts(cluster);
  const expiry = new ExpiryTracker(selection);
  let warnAt = 0;
  let hasConnected = false;
  while (!signal?.aborted) {
    const address = attempts.nextAddress();
    const headers = { accept: "text/event-stream", ...(resumeToken && { "last-event-id": resumeToken }) };
    const limit = new Limit(signal).set(SILENCE_MAX);
    let failure = new Failure(`${address}: the stream has ended`, "");
    try {
      const request = { action: "follow", path: "/v1/operations", query: { ...query, ...expiry.query }, headers };
      const response = await cluster.send(address, request, limit.signal);
      hasConnected = true;
      expiry.observe(response.headers.get("raftlog-expired-through"), response.headers.get("raftlog-expiry-checksum"));
      // The stream has reached `to`.
      if (response.status === 204 || !response.body) return;
      // What this response leaves unfinished is read again, because it may be erased before the next.
      const submissions = new WholeSubmissions();
      let arrivedToken = resumeToken;
      for await (const arrived of events(response.body, limit)) {
        if (signal?.aborted) return;
        const { batch, failure: closing } = toBatch(address, arrived, arrivedToken);
        const isLast = batch.operations.some(({ index }) => index === Number(selection.to));
        arrivedToken = batch.resumeToken;
        const whole = ending === "anywhere" ? batch : submissions.add(batch, isLast);
        if (whole && (whole.operations.length > 0 || whole.resumeToken !== resumeToken)) {
          resumeToken = whole.resumeToken;
          attempts = new Attempts(cluster);
          yield { ...whole, searchedThrough: indexOf(resumeToken), ...expiry.result };
        }
        if (isLast) return;
        if (closing) throw closing;
      }
    } catch (error) {
      failure = cluster.toFailure(address, error);
      // Once the settings have worked, it is an outage, such as a change of the CA.
      if (hasConnected) failure.isTlsMismatch = false;
    } finally {
      limit.end();
    }
    if (signal?.aborted) return;
    // The first failure after progress is no outage yet.
    const isOutage = attempts.best !== undefined;
    const delay = attempts.delayAfter("follow", address, failure);
    attempts.checkHolders("follow", cluster.timeout);
    if (isOutage && now() >= warnAt) {
      warnAt = now() + SILENCE_MAX;
      cluster.logger.warn(`follow tries again: ${failure.message}`);
    }
    await sleep(delay, signal);
  }
}
