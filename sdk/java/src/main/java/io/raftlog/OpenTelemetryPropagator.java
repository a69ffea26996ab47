package io.raftlog;

import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.TextMapGetter;
import java.util.HashMap;
import java.util.Map;

/**
 * The only class that needs OpenTelemetry. It avoids the global propagator, which may know only
 * another format.
 */
final class OpenTelemetryPropagator implements TracePropagator {
  private static final TextMapGetter<Map<String, String>> GETTER =
      new TextMapGetter<>() {
        @Override
        @SuppressWarnings("deprecation") // Older versions need this method.
        public Iterable<String> keys(Map<String, String> headers) {
          return headers.keySet();
        }

        @Override
        public String get(Map<String, String> headers, String name) {
          return headers.get(name);
        }
      };

  @Override
  public Map<String, String> current() {
    Map<String, String> headers = new HashMap<>();
    W3CTraceContextPropagator.getInstance().inject(Context.current(), headers, Map::put);
    return headers;
  }

  @Override
  public AutoCloseable enter(Map<String, String> headers) {
    // An operation without a context must not continue the trace that started the worker.
    return W3CTraceContextPropagator.getInstance()
        .extract(Context.root(), headers, GETTER)
        .makeCurrent();
  }
}
