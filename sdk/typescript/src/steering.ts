// The calls that pause and resume a consumer, deliver a subject again, and tell how far each consumer is with a subject.

import type { Cluster, Request } from "./cluster.js";
import { parseDuration } from "./consumer.js";
import type { CallOptions } from "./options.js";

/** Times are in RFC 3339. */
export interface ConsumerStatus {
  name: string;
  paused: boolean;
  /** In milliseconds; 0 without one. */
  delay: number;
  /** Operations up to this index are done, except those that are left in open queues. */
  position: number;
  /** The number of operations that are due and not done. Null until they are counted. */
  pending: number | null;
  /** The number of operations that wait for the delay. Null until they are counted. */
  scheduled: number | null;
  /** When the first of them is due. It may be null while operations are pending. */
  nextDueTime: string | null;
  /** The limits, or null for none. */
  maxLeases?: number | null;
  maxRate?: string | null;
  /** The limit that holds operations back, so that more workers would not help. */
  limitedBy?: "max_leases" | "max_rate" | null;
  /** The figure for autoscalers: the pending operations that workers could begin now. Null until they are counted. */
  pendingRunnable?: number | null;
  /** The number of postponed queues. */
  postponed?: number;
}

/** With `behind`, the position has not reached the operation. Later versions may add states. */
export type SubjectState = "ready" | "leased" | "waiting" | "parked" | "done" | "scheduled" | "behind" | "unknown";

/** How far a consumer is with one subject. */
export interface SubjectProgress {
  state: SubjectState;
  /** The first operation that is not done, or null if all are. */
  index: number | null;
  /** The failed attempts of that operation, and the error of the last. */
  attempts: number;
  error: string;
  /** The worker that has the lease, or whose attempt has failed last, if the leader knows it. */
  worker: string | null;
  /** When a scheduled operation is due. */
  dueTime: string | null;
  /** No member keeps the operations from the index on. */
  outOfRange: boolean;
  /** Whether the queue waits because it was postponed, and how often its operation was. */
  postponed?: boolean;
  postponements?: number;
  /** When the wait of a waiting queue ends. */
  nextAttemptTime?: string | null;
}

export interface ConsumerOfSubject extends ConsumerStatus {
  queue: SubjectProgress;
}

interface WireProgress extends Pick<SubjectProgress, "state" | "index" | "attempts" | "error" | "worker" | "postponed" | "postponements"> {
  due_time?: string | null;
  out_of_range?: boolean;
  next_attempt_time?: string | null;
}

interface WireConsumer extends Pick<ConsumerStatus, "name" | "paused" | "position" | "pending" | "scheduled" | "postponed"> {
  delay: string | null;
  next_due_time: string | null;
  max_leases?: number | null;
  max_rate?: string | null;
  limited_by?: ConsumerStatus["limitedBy"];
  pending_runnable?: number | null;
}

function toStatus({ name, paused, delay, position, pending, scheduled, postponed, ...wire }: WireConsumer): ConsumerStatus {
  const limits = { maxLeases: wire.max_leases, maxRate: wire.max_rate, limitedBy: wire.limited_by, pendingRunnable: wire.pending_runnable };
  return { name, paused, delay: parseDuration(delay ?? "0s"), position, pending, scheduled, nextDueTime: wire.next_due_time, postponed, ...limits };
}

function toProgress({ state, index, attempts, error, worker, postponed, postponements, ...wire }: WireProgress): SubjectProgress {
  const times = { dueTime: wire.due_time ?? null, nextAttemptTime: wire.next_attempt_time };
  return { state, index: index || null, attempts, error, worker, outOfRange: wire.out_of_range ?? false, postponed, postponements, ...times };
}

/** The answer of a node has `field`. */
function call<Answer extends object>(cluster: Cluster, request: Request, options: CallOptions, field: keyof Answer): Promise<Answer> {
  return cluster.call<Answer>(request, options, (answer) => field in answer);
}

function post(name: string, verb: string, action: string): Request {
  const path = `/v1/consumers/${encodeURIComponent(name)}/${verb}`;
  return { action: `${action} consumer ${name}`, method: "POST", path, headers: { "content-type": "application/json" } };
}

export async function steer(cluster: Cluster, name: string, verb: "pause" | "resume", options: CallOptions): Promise<ConsumerStatus> {
  return toStatus(await call<WireConsumer>(cluster, post(name, verb, verb), options, "paused"));
}

export async function redeliver(cluster: Cluster, name: string, subject: string, from: number, options: CallOptions): Promise<number> {
  const request = { ...post(name, "redeliver", "redeliver to"), body: JSON.stringify({ subject, from }) };
  return (await call<{ queues: number }>(cluster, request, options, "queues")).queues;
}

export async function consumersOfSubject(cluster: Cluster, subject: string, options: CallOptions): Promise<ConsumerOfSubject[]> {
  if (typeof subject !== "string") throw new TypeError('a subject is a text such as "orders/1"');
  const request = { action: "list the consumers of a subject", path: "/v1/consumers", query: { subject } };
  const { consumers } = await call<{ consumers: (WireConsumer & { queue: WireProgress })[] }>(cluster, request, options, "consumers");
  return consumers.map((consumer) => ({ ...toStatus(consumer), queue: toProgress(consumer.queue) }));
}
