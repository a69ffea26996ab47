package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A session belongs to one identity, and each new one may evict that of another client. */
@Timeout(300)
class SessionsTest {
  private static final NewOperation ALLOWED = NewOperation.of("allowed", "a");

  private final AtomicInteger opened = new AtomicInteger();
  private final Map<String, String> owners = new ConcurrentHashMap<>();

  /** For each appended submission, its session or "key". */
  private final List<String> appended = new CopyOnWriteArrayList<>();

  /** It stands for the client's token or certificate. */
  private volatile String identity = "first";

  /** A request of another identity is the first in each new session. */
  private volatile boolean isOvertaken;

  private HttpServer server;
  private RaftlogClient client;

  @BeforeEach
  void start() throws IOException {
    server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext("/v1/sessions", this::openSession);
    server.createContext("/v1/appends", this::append);
    server.start();
    String address = "http://127.0.0.1:" + server.getAddress().getPort();
    client = RaftlogClient.builder(address).timeout(Duration.ofMinutes(1)).build();
  }

  @AfterEach
  void stop() {
    client.close();
    server.stop(0);
  }

  private void openSession(HttpExchange exchange) throws IOException {
    String id = "~" + opened.incrementAndGet();
    if (isOvertaken) {
      owners.put(id, "other");
    }
    respond(exchange, 200, Map.of("client_id", id));
  }

  /** A node has one refusal for a subject and for the session of another identity. */
  private void append(HttpExchange exchange) throws IOException {
    String body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
    String id = Json.parse(body).text("client_id", "key");
    if (body.contains("forbidden")
        || (!id.equals("key") && !owners.computeIfAbsent(id, _ -> identity).equals(identity))) {
      respond(exchange, 403, Map.of("reason", "FORBIDDEN", "appended", "no"));
      return;
    }
    appended.add(id);
    respond(exchange, 200, Map.of("outcomes", List.of(Map.of("first_index", appended.size()))));
  }

  private static void respond(HttpExchange exchange, int status, Object json) throws IOException {
    try (exchange) {
      byte[] body = Json.write(json);
      exchange.sendResponseHeaders(status, body.length);
      exchange.getResponseBody().write(body);
    }
  }

  @Test
  void aForbiddenSubjectLeavesTheSessionInUse() {
    for (int count = 0; count < 3; count++) {
      client.append(ALLOWED);
      var error =
          assertThrows(
              AppendException.class, () -> client.append(NewOperation.of("forbidden", "a")));
      assertEquals("FORBIDDEN", error.reason());
      assertEquals(AppendException.Outcome.NOT_APPENDED, error.outcome());
    }
    assertEquals(List.of("~1", "~1", "~1"), appended);
    assertEquals(1, opened.get());
  }

  @Test
  void aChangedIdentityFailsNoAppendAndCostsOneSession() {
    client.append(ALLOWED);
    identity = "second";
    for (int count = 0; count < 3; count++) {
      client.append(ALLOWED);
    }
    assertEquals(List.of("~1", "key", "~2", "~2"), appended);
  }

  @Test
  void identitiesThatTakeEachOthersSessionsFailNoAppendAndOpenFew() {
    isOvertaken = true;
    for (int count = 0; count < 20; count++) {
      client.append(ALLOWED);
    }
    assertEquals(20, appended.size());
    assertEquals(16, opened.get());
  }
}
