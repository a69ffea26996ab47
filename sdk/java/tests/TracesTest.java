import static org.junit.jupiter.api.Assertions.assertEquals;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.SpanId;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.sdk.trace.ReadableSpan;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import io.opentelemetry.sdk.trace.export.SpanExporter;
import io.raftlog.Append;
import io.raftlog.ConsumerSettings;
import io.raftlog.ConsumerStart;
import io.raftlog.DeliveryHandler;
import io.raftlog.NewOperation;
import io.raftlog.Operation;
import io.raftlog.RaftlogClient;
import io.raftlog.Selection;
import io.raftlog.TracePropagator;
import io.raftlog.testing.DevServer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/**
 * Traces with the SDK of OpenTelemetry. No global propagator is set, because the log must not
 * depend on its format.
 */
class TracesTest {
  private static final Tracer TRACER =
      SdkTracerProvider.builder()
          .addSpanProcessor(SimpleSpanProcessor.create(SpanExporter.composite()))
          .build()
          .get("test");
  private static final Span INCOMING =
      Span.wrap(
          SpanContext.createFromRemoteParent(
              "a".repeat(32),
              "b".repeat(16),
              TraceFlags.getSampled(),
              TraceState.builder().put("shop", "1").build()));
  private static final Map<String, String> CONTEXT =
      Map.of("traceparent", traceparent(INCOMING), "tracestate", "shop=1");

  @RegisterExtension static final DevServer SERVER = new DevServer();

  @AutoClose
  private final RaftlogClient client =
      RaftlogClient.builder(SERVER.address())
          .timeout(Duration.ofMinutes(1))
          .traces(TracePropagator.openTelemetry())
          .build();

  @Test
  void anAppendStoresWhatFits() {
    try (var scope = INCOMING.makeCurrent()) {
      assertAdds("room", Map.of("type", "paid"), CONTEXT);
      assertAdds("own", Map.of("traceparent", "mine"), Map.of());
      assertAdds("long", Map.of("long", "ü".repeat(2_046)), Map.of());
      assertAdds("almost-full", headers(31), Map.of("traceparent", traceparent(INCOMING)));
      assertAdds("full", headers(32), Map.of());
      client.append(NewOperation.of("b", new byte[(1 << 20) - 1]));
      assertEquals(List.of(Map.of()), stored("b"));
    }
  }

  @Test
  void aKeyIsRepeatedFromAnotherSpan() {
    Append append = Append.builder().add(NewOperation.of("key", "x")).idempotencyKey("key").build();
    for (Span span : List.of(INCOMING, TRACER.spanBuilder("retry").startSpan())) {
      try (var scope = span.makeCurrent()) {
        client.append(append);
      }
    }
    assertEquals(List.of(CONTEXT), stored("key"));
  }

  @Test
  void eachHandlerContinuesTheTraceOfItsOperation() throws InterruptedException {
    try (var scope = INCOMING.makeCurrent()) {
      client.append(NewOperation.of("in", "traced"));
    }
    client.append(NewOperation.of("in", "plain"));
    client.append(NewOperation.of("in", "last").withHeader("traceparent", "broken"));
    var ended = new LinkedBlockingQueue<Span>();
    DeliveryHandler handler =
        delivery -> {
          Span span = TRACER.spanBuilder("ship").startSpan();
          try (var scope = span.makeCurrent()) {
            client.append(NewOperation.of("out", "x"));
          }
          ended.add(span);
        };
    var settings =
        ConsumerSettings.builder(ConsumerStart.first())
            .subjects("in")
            .leaseTimeout(Duration.ofHours(1))
            .build();
    List<Span> spans;
    try (var scope = TRACER.spanBuilder("startup").startSpan().makeCurrent();
        var worker = client.worker("shipping", settings, handler).start()) {
      spans = List.of(ended.take(), ended.take(), ended.take());
    }
    assertEquals(
        List.of(INCOMING.getSpanContext().getSpanId(), SpanId.getInvalid(), SpanId.getInvalid()),
        spans.stream().map(it -> ((ReadableSpan) it).getParentSpanContext().getSpanId()).toList());
    assertEquals(
        List.of(
            Map.of("traceparent", traceparent(spans.get(0)), "tracestate", "shop=1"),
            Map.of("traceparent", traceparent(spans.get(1))),
            Map.of("traceparent", traceparent(spans.get(2)))),
        stored("out"));
  }

  private void assertAdds(String subject, Map<String, String> given, Map<String, String> added) {
    client.append(NewOperation.of(subject, "x").withHeaders(given));
    var expected = new HashMap<>(given);
    expected.putAll(added);
    assertEquals(List.of(expected), stored(subject), subject);
  }

  private List<Map<String, String>> stored(String subject) {
    return client.read(Selection.subject(subject)).operations().stream()
        .map(Operation::headers)
        .toList();
  }

  private static Map<String, String> headers(int count) {
    return IntStream.range(0, count).boxed().collect(Collectors.toMap(it -> "h" + it, it -> "x"));
  }

  private static String traceparent(Span span) {
    SpanContext context = span.getSpanContext();
    return String.join(
        "-", "00", context.getTraceId(), context.getSpanId(), context.getTraceFlags().asHex());
  }
}
