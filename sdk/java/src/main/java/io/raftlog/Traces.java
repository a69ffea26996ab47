package io.raftlog;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.IntStream;

/** Carries the trace context from an append to the handlers of its operations, in two headers. */
final class Traces {
  /** The second header means nothing without the first. */
  private static final List<String> NAMES = List.of("traceparent", "tracestate");

  private static final Pattern VALUE = Pattern.compile("[ -~]+");
  private static final int HEADERS_MAX = 32;
  private static final int HEADER_BYTES_MAX = 4 << 10;
  private static final int SUBMISSION_BYTES_MAX = 1 << 20;

  private final TracePropagator propagator;

  /** With null, traces are off. */
  Traces(TracePropagator propagator) {
    this.propagator = propagator;
  }

  AutoCloseable enter(Map<String, String> headers) {
    return propagator == null ? () -> {} : propagator.enter(headers);
  }

  List<NewOperation> attach(List<NewOperation> operations) {
    Map<String, String> context = propagator == null ? Map.of() : propagator.current();
    return context.isEmpty() ? operations : withContext(operations, context);
  }

  /** Adds as much of the context as fits to each operation that has none of its own. */
  static List<NewOperation> withContext(
      List<NewOperation> operations, Map<String, String> context) {
    List<NewOperation> traced = new ArrayList<>(operations);
    long total = operations.stream().mapToLong(NewOperation::totalBytes).sum();
    int[] targets =
        IntStream.range(0, traced.size())
            .filter(at -> Collections.disjoint(traced.get(at).headers().keySet(), NAMES))
            .toArray();
    for (String name : NAMES) {
      String value = Objects.toString(context.get(name), "");
      long size = name.length() + value.length();
      targets = IntStream.of(targets).filter(at -> hasRoom(traced.get(at), size)).toArray();
      total += targets.length * size;
      if (!VALUE.matcher(value).matches() || total > SUBMISSION_BYTES_MAX) {
        break;
      }
      for (int at : targets) {
        traced.set(at, traced.get(at).withHeader(name, value));
      }
    }
    return traced;
  }

  private static boolean hasRoom(NewOperation operation, long size) {
    return operation.headers().size() < HEADERS_MAX
        && operation.headerBytes() + size <= HEADER_BYTES_MAX;
  }
}
