// The list of pending schedules.

import type { Cluster } from "./cluster.js";
import type { CallOptions } from "./options.js";

/** A schedule that has neither fired nor been cancelled. */
export interface PendingSchedule {
  subject: string;
  name: string;
  /** RFC 3339. */
  dueTime: string;
  /** The index of the operation that has set it. */
  index: number;
}

/** It has at most one of `subject` and `prefix`. */
export interface ScheduleQuery {
  subject?: string;
  prefix?: string;
  /** The size of a page: 100 by default, and at most 1,000. */
  limit?: number;
  /** Omits the schedules that were set before this index. A log that has dropped operations needs it. */
  from?: number;
  /** It is set in `next` of a page. */
  after?: string;
}

export interface SchedulePage {
  schedules: PendingSchedule[];
  /** The query for the next page. Only null ends the list. */
  next: ScheduleQuery | null;
}

interface WireSchedulePage {
  schedules: { subject: string; name: string; due_time: string; index: number }[];
  next: string | null;
}

export async function schedules(cluster: Cluster, query: ScheduleQuery, options: CallOptions): Promise<SchedulePage> {
  const request = { action: "list schedules", path: "/v1/schedules", query: { ...query, prefix: query.prefix || undefined } };
  const page = await cluster.call<WireSchedulePage>(request, options, (it) => Array.isArray(it.schedules));
  return {
    schedules: page.schedules.map(({ subject, name, due_time: dueTime, index }) => ({ subject, name, dueTime, index })),
    next: page.next === null ? null : { ...query, after: page.next },
  };
}
