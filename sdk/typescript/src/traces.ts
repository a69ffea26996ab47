// Carries the W3C trace context from an append to the handlers of its operations, in two of their headers.

import type { OpenTelemetry } from "./opentelemetry.js";
import type { NewOperation } from "./operation.js";
import { activeHeaders, contextOf } from "./trace-context.js";

type Headers = Record<string, string>;

/** The second means nothing without the first. */
const NAMES = ["traceparent", "tracestate"];
const HEADERS_MAX = 32;
const HEADERS_BYTES_MAX = 4 << 10;
const SUBMISSION_BYTES_MAX = 1 << 20;

function bytes(parts: readonly (string | Uint8Array | undefined)[]): number {
  const encoder = new TextEncoder();
  return parts.reduce((sum, part) => sum + (ArrayBuffer.isView(part) ? part : encoder.encode(part)).byteLength, 0);
}

/** JSON leaves out a header that is undefined. */
function copyOf(headers: Headers | undefined): Headers {
  return Object.fromEntries(Object.entries(headers ?? {}).filter(([, value]) => value !== undefined));
}

function hasRoom(headers: Headers, size: number): boolean {
  const entries = Object.entries(headers);
  return entries.length < HEADERS_MAX && bytes(entries.flat()) + size <= HEADERS_BYTES_MAX;
}

/** Adds as much of the context as fits to a copy of each operation that has none of its own. */
function withContext(operations: readonly NewOperation[], context: Headers): NewOperation[] {
  const copies = operations.map(({ data, subject, headers, tags }) => ({ data, subject, tags, headers: copyOf(headers) }));
  let total = bytes(copies.flatMap(({ data, subject, headers, tags }) => [data, subject, tags?.join(), ...Object.entries(headers).flat()]));
  let targets = copies.map(({ headers }) => headers).filter((headers) => !NAMES.some((name) => name in headers));
  for (const name of NAMES) {
    const value = context[name] ?? "";
    const size = name.length + value.length;
    targets = targets.filter((headers) => hasRoom(headers, size));
    total += targets.length * size;
    if (!/^[ -~]+$/.test(value) || total > SUBMISSION_BYTES_MAX) break;
    for (const headers of targets) headers[name] = value;
  }
  return copies;
}

/** Without `api`, it changes nothing. */
export class Traces {
  constructor(private readonly api: OpenTelemetry | undefined) {
    if (api && !(api.context && api.propagation && api.ROOT_CONTEXT)) {
      throw new TypeError('traces is not the API of OpenTelemetry: give the module of `import * as api from "@opentelemetry/api"`');
    }
  }

  /** Returns the operations with the caller's context, if it has one. */
  attach(operations: readonly NewOperation[]): readonly NewOperation[] {
    const context = this.api && activeHeaders(this.api);
    return context ? withContext(operations, context) : operations;
  }

  /** Calls a handler in the context of the operation with these headers. */
  within(headers: Headers, handle: () => unknown): unknown {
    if (!this.api) return handle();
    return this.api.context.with(contextOf(this.api, headers), handle);
  }
}
