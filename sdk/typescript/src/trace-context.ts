// Converts between a context of OpenTelemetry and the headers of W3C Trace Context. The global propagator goes first, because a vendor's
// may keep more in a context than its span. But it may know only another format, such as B3, Jaeger or X-Ray.

import type { OpenTelemetry, SpanContext } from "./opentelemetry.js";

/** An ID of only zeros is invalid. A later version than 00 may have further fields. */
const TRACEPARENT = /^(?!ff)([\da-f]{2})-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})(-.*)?$/;
/** The key under which `suppressTracing` marks a context that must not be propagated. */
const SUPPRESSED = Symbol.for("OpenTelemetry SDK Context Key SUPPRESS_TRACING");

function parse(traceparent: string): SpanContext | undefined {
  const [, version, traceId, spanId, flags, further] = TRACEPARENT.exec(traceparent) ?? [];
  if (!traceId || !spanId || !flags || (version === "00" && further)) return undefined;
  return { traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true };
}

/** The headers for the active context, or undefined if that has no valid span. */
export function activeHeaders(api: OpenTelemetry): Record<string, string> | undefined {
  const context = api.context.active() as { getValue(key: symbol): unknown };
  const headers: Record<string, string> = {};
  api.propagation.inject(context, headers);
  if (headers.traceparent) return headers;
  const span = api.trace?.getSpanContext(context);
  if (!span || context.getValue(SUPPRESSED)) return undefined;
  const flags = (span.traceFlags & 0xff).toString(16).padStart(2, "0");
  const traceparent = `00-${span.traceId}-${span.spanId}-${flags}`.toLowerCase();
  return parse(traceparent) && { traceparent, tracestate: span.traceState?.serialize() ?? "" };
}

/** The context of an operation. One without these headers must not continue the trace in which the worker was started. */
export function contextOf(api: OpenTelemetry, { traceparent, tracestate }: Record<string, string>): unknown {
  const context = api.propagation.extract(api.ROOT_CONTEXT, { traceparent, tracestate });
  const span = parse(traceparent ?? "");
  if (!span || !api.trace || api.trace.getSpanContext(context)?.traceId === span.traceId) return context;
  return api.trace.setSpanContext(context, { ...span, traceState: api.createTraceState?.(tracestate) });
}
