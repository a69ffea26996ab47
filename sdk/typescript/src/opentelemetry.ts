/** Identifies a span. */
export interface SpanContext {
  traceId: string;
  spanId: string;
  traceFlags: number;
  traceState?: { serialize(): string } | undefined;
  isRemote?: boolean;
}

/** The parts of the module `@opentelemetry/api` that a client uses. So this package needs no dependency on it. */
export interface OpenTelemetry {
  ROOT_CONTEXT: unknown;
  context: {
    active(): unknown;
    with(context: unknown, run: () => unknown): unknown;
  };
  propagation: {
    inject(context: unknown, carrier: unknown): void;
    extract(context: unknown, carrier: unknown): unknown;
  };
  /** Without these two, the global propagator has to have the W3C format. */
  trace?: {
    getSpanContext(context: unknown): SpanContext | undefined;
    setSpanContext(context: unknown, span: SpanContext): unknown;
  };
  createTraceState?(text?: string): SpanContext["traceState"];
}
