// The operations that set and cancel schedules. They have subjects of their own.

import type { NewOperation } from "./operation.js";

/** `after` is in milliseconds since the leader has appended the setting. A schedule may be ten years ahead, and a past one fires at once. */
export type ScheduleTime = { after: number; at?: undefined } | { at: Date; after?: undefined };

const PREFIX = "$schedule/";
const MICROS_PER_MILLISECOND = 1_000;

/** The cluster checks the name. A `#` in it would select another subject, so it becomes another invalid character. */
export function scheduleSubject(subject: string | undefined, name: string): string {
  if (typeof subject !== "string" || typeof name !== "string") throw new TypeError("a schedule needs a subject and a name, both as strings");
  return `${PREFIX}${subject}#${name.replace(/#/g, "?")}`;
}

function toMicros(milliseconds: number): number {
  return Math.min(Math.max(Math.ceil(milliseconds * MICROS_PER_MILLISECOND), 0), Number.MAX_SAFE_INTEGER);
}

function toWireTime({ after, at }: ScheduleTime): object {
  if ((after === undefined) === (at === undefined)) throw new TypeError("a schedule needs exactly one of { after } and { at }");
  if (after !== undefined) {
    if (!Number.isFinite(after)) throw new TypeError("after is not a number of milliseconds");
    return { after_micros: toMicros(after) };
  }
  // `instanceof` would fail for a Date of another realm, as under Jest.
  if (!Number.isFinite(at?.getTime?.())) throw new TypeError("at is not a valid Date");
  return { at_micros: toMicros(at.getTime()) };
}

function prepend(line: string, data: string | Uint8Array): string | Uint8Array {
  if (typeof data === "string") return line + data;
  if (!ArrayBuffer.isView(data)) throw new TypeError("the data of an operation are a string or a Uint8Array");
  const head = new TextEncoder().encode(line);
  const joined = new Uint8Array(head.length + data.byteLength);
  joined.set(head);
  joined.set(new Uint8Array(data.buffer, data.byteOffset, data.byteLength), head.length);
  return joined;
}

/** Returns an operation for `append` that does what `setSchedule` does, atomically with other operations. */
export function scheduled(operation: NewOperation, name: string, time: ScheduleTime): NewOperation {
  const subject = scheduleSubject(operation.subject, name);
  const [stray] = Object.keys(time).filter((key) => key !== "after" && key !== "at");
  const line = `${JSON.stringify(toWireTime(time))}\n`;
  if (stray) throw new TypeError(`${stray} would be ignored: the time of a schedule has only after or at`);
  // With the other keys, `append` still finds a misplaced condition.
  return { ...operation, subject, headers: operation.headers, tags: operation.tags, data: prepend(line, operation.data) };
}

/** Returns an operation for `append` that does what `cancelSchedule` does, atomically with other operations. */
export function scheduleCancellation(subject: string, name: string): NewOperation {
  return { subject: scheduleSubject(subject, name), data: '{"cancel":true}' };
}

export function isScheduleOperation({ subject }: NewOperation): boolean {
  return typeof subject === "string" && subject.startsWith(PREFIX);
}
