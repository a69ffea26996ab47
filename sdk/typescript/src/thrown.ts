// Texts for the value that a handler has thrown. Anything can be thrown, also a value that `String` refuses.

import { ParkError, PostponeError, RetryAfterError } from "./errors.js";

/** Causes can form a cycle. */
const CAUSES_MAX = 8;
const LINE_LENGTH_MAX = 400;
/** These limit the text of an object, which can be large or contain itself. */
const DEPTH_MAX = 3;
const FIELDS_MAX = 16;
/** These come first, so that a text that is cut has them. They may be inherited, as in a `Response`. */
const MAIN_FIELDS = ["name", "code", "status", "statusText", "message"];
/** Causes and stacks are shown separately. The others may have credentials, as when an HTTP client attaches its request. */
const OMITTED_FIELDS =
  /^(cause$|stack$|_|config$|req(uest)?$|auth$|key$)|authorization|headers|cookie|credential|passw|pwd|secret|token|jwt|dsn|connection.?string|(api|access|private).?key/i;
/** The user and the query of a URL. */
const URL_SECRETS = /(?<=:\/\/)[^\s/]*@|\?[\w.%-]+=[^\s"]*/g;
const NO_TEXT = "an error without a text";

/** Makes foreign text safe for a log or a terminal. */
export function oneLine(text: string): string {
  return text.slice(0, LINE_LENGTH_MAX).replace(/[\p{Cc}\u2028-\u202e\u2066-\u2069]+/gu, " ");
}

function fieldsOf(object: object, depth: number): string[] {
  const show = (value: unknown): string => {
    const text = textAt(value, depth + 1).replace(URL_SECRETS, "").slice(0, LINE_LENGTH_MAX);
    return typeof value === "string" ? JSON.stringify(text) : text;
  };
  if (depth >= DEPTH_MAX) return ["..."];
  if (Array.isArray(object)) return object.slice(0, FIELDS_MAX).map(show);
  const fields = object as Record<string, unknown>;
  const isShown = (name: string): boolean => !OMITTED_FIELDS.test(name) && !["undefined", "function"].includes(typeof fields[name]);
  const names = [...new Set([...MAIN_FIELDS, ...Object.keys(fields)])].filter(isShown);
  return names.slice(0, FIELDS_MAX).map((name) => `${name}: ${show(fields[name])}`);
}

function textAt(value: unknown, depth: number): string {
  if (Array.isArray(value)) return `[${fieldsOf(value, depth).join(", ")}]`;
  // Node.js throws one without a message if it cannot connect to any address of a name.
  if (value instanceof AggregateError) return `${String(value)} ${textAt(value.errors, depth)}`;
  const hasNoText = (object: object): boolean => typeof object.toString !== "function" || String(value).startsWith("[object ");
  return typeof value === "object" && value !== null && hasNoText(value) ? `{${fieldsOf(value, depth).join(", ")}}` : String(value);
}

/** Like `String`, but an object without a text of its own shows its fields. */
export function textOf(thrown: unknown): string {
  try {
    return textAt(thrown, 0);
  } catch {
    return NO_TEXT;
  }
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
    texts.push(NO_TEXT);
  }
  return texts;
}

/** For the status of a queue. */
export function describe(thrown: unknown): string {
  if (thrown instanceof ParkError || thrown instanceof RetryAfterError || thrown instanceof PostponeError) return thrown.message;
  return withCauses(thrown, textOf).join("; caused by ");
}

function withStack(error: unknown): string {
  const { stack } = Object(error) as { stack?: unknown };
  const text = textOf(error);
  if (typeof stack !== "string") return oneLine(text);
  // Only some engines begin a stack with the text of its error. If that has changed since, the stack has the earlier text.
  const frames = (stack.startsWith(text) ? stack.slice(text.length) : stack).split("\n").map((line) => oneLine(line).trim());
  return [oneLine(text), ...frames.filter(Boolean)].join("\n    ");
}

/** For the log. The stacks are part of the text, because loggers differ in how they take an error. */
export function trace(thrown: unknown): string {
  return withCauses(thrown, withStack).join("\ncaused by ");
}
