// Texts for the value that a handler has thrown. Anything can be thrown, also a value that `String` refuses.

import { ParkError, RetryAfterError } from "./errors.js";

/** Causes can form a cycle. */
const CAUSES_MAX = 8;
const LINE_LENGTH_MAX = 400;

/** Makes foreign text safe for a log or a terminal. */
export function oneLine(text: string): string {
  return text.slice(0, LINE_LENGTH_MAX).replace(/[\p{Cc}\u2028-\u202e\u2066-\u2069]+/gu, " ");
}

function withCauses(thrown: unknown, show: (error: unknown) => string): string[] {
  const texts: string[] = [];
  try {
    let error = thrown;
    do {
      texts.push(show(error));
      error = (Object(error) as Error).cause;
    } while (error !== undefined && texts.length <= CAUSES_MAX);
  } catch {
    texts.push("an error without a text");
  }
  return texts;
}

/** For the status of a queue. */
export function describe(thrown: unknown): string {
  if (thrown instanceof ParkError || thrown instanceof RetryAfterError) return thrown.message;
  return withCauses(thrown, String).join("; caused by ");
}

function withStack(error: unknown): string {
  const { stack = "" } = Object(error) as Error;
  const text = String(error);
  // Only some engines begin a stack with the text of its error. If that has changed since, the stack has the earlier text.
  const frames = (stack.startsWith(text) ? stack.slice(text.length) : stack).split("\n").map((line) => oneLine(line).trim());
  return [oneLine(text), ...frames.filter(Boolean)].join("\n    ");
}

/** For the log. The stacks are part of the text, because loggers differ in how they take an error. */
export function trace(thrown: unknown): string {
  return withCauses(thrown, withStack).join("\ncaused by ");
}
