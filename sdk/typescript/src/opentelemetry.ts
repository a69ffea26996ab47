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
}
