package io.raftlog;

import java.util.Map;

/**
 * Connects a tracing library to the headers {@code traceparent} and {@code tracestate} of W3C Trace
 * Context.
 */
public interface TracePropagator {
  /**
   * Returns the propagator for OpenTelemetry. The application has to bring {@code
   * opentelemetry-api}.
   */
  static TracePropagator openTelemetry() {
    return new OpenTelemetryPropagator();
  }

  /** Returns the headers for the calling thread's span, or an empty map. An append calls this. */
  Map<String, String> current();

  /**
   * Makes the context in an operation's headers current in this thread, until the result is closed.
   * A worker calls this around each handler.
   */
  AutoCloseable enter(Map<String, String> headers);
}
