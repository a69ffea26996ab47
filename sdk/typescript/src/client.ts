import { append, type Appended } from "./append.js";
import type { AppendOptions } from "./append-options.js";
import { type CallOptions, type ClientOptions, Cluster } from "./cluster.js";
import type { NewOperation } from "./operation.js";
import { follow, read, subjects } from "./read.js";
import type { Followed, FollowOptions, History, Selection, SubjectPage, SubjectQuery } from "./read.js";
import { type ConsumeOptions, type ConsumerSettings, type Handler, Worker } from "./worker.js";

/** A client of a cluster. One is enough for a program, and it needs no closing. A failed call throws a `RaftlogError`. */
export class Client {
  readonly #cluster: Cluster;

  /**
   * `addresses` are client ports of nodes, in a list or separated by commas: `HOST:PORT`, `HOST:PORT..PORT`, or a URL such as
   * `https://log.example.com`. One is enough. With several, a call goes on at the next if a node fails.
   */
  constructor(addresses: string | readonly string[], options: ClientOptions = {}) {
    this.#cluster = new Cluster(addresses, options);
  }

  /** Appends an operation, or several as a whole. Retries append nothing twice, and an `AppendError` says whether anything was appended. */
  append(operations: NewOperation | readonly NewOperation[], options?: AppendOptions): Promise<Appended>;
  append(operations: NewOperation | readonly NewOperation[], options: AppendOptions = {}, ...surplus: unknown[]): Promise<Appended> {
    return append(this.#cluster, [operations].flat(), options, surplus);
  }

  /** Returns the selected operations, including all that were acknowledged before the call. The time limit counts for each page. */
  read(selection: Selection = {}, options: CallOptions = {}): Promise<History> {
    return read(this.#cluster, selection, options);
  }

  /** Yields the selected operations, and then new ones. It outlasts outages, without a gap or a repetition, and throws at a refusal. */
  follow(selection: Selection = {}, options: FollowOptions = {}): AsyncGenerator<Followed, void> {
    return follow(this.#cluster, selection, options);
  }

  /** Returns a page of the subjects in byte order, each with the index and the time of its latest operation. */
  subjects(query: SubjectQuery = {}, options: CallOptions = {}): Promise<SubjectPage> {
    return subjects(this.#cluster, query, options);
  }

  /**
   * Declares a consumer, and calls the handler for each of its operations, at least once: in order within each subject, and for several
   * subjects at a time. All workers of a consumer share its operations.
   *
   * It outlasts outages. When `signal` is aborted, it waits for the handlers, cancels them after `drain`, releases its leases, and
   * returns. It throws if the cluster refuses it, as with `NO_SUCH_CONSUMER` after a deletion.
   */
  consume(name: string, settings: ConsumerSettings, handler: Handler, options: ConsumeOptions = {}): Promise<void> {
    return new Worker(this.#cluster, name, handler, options).run(settings);
  }
}
