package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Requests and connections, with a socket in the place of a node. */
@Timeout(value = 300, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class TransportTest {
  private static final NewOperation PAID = NewOperation.of("orders/1", "paid");
  private static final String UNFINISHED = "HTTP/1.1 200 OK\r\ncontent-length: 999\r\n\r\n";
  private static final String NOT_HTTP = "-ERR unknown command\r\n";
  private static final String UNAVAILABLE = "HTTP/1.1 503 No\r\nconnection: close\r\n\r\n";
  private static final String UNAUTHORIZED = "HTTP/1.1 401 No\r\ncontent-length: 0\r\n\r\n";
  private static final int TLS_HANDSHAKE = 22;
  private static final String EVENT =
      "id: 7\ndata: {\"index\":7,\"time\":\"2026-01-31T12:00:00Z\",\"data\":\"paid\"}\n\n";

  private final ExecutorService caller = Executors.newSingleThreadExecutor();
  private final Set<Thread> earlierThreads = Thread.getAllStackTraces().keySet();
  private ServerSocket node;
  private RaftlogClient client;

  @BeforeEach
  void start() throws IOException {
    node = new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
    client =
        RaftlogClient.builder("127.0.0.1:" + node.getLocalPort())
            .timeout(Duration.ofHours(1))
            .build();
  }

  @AfterEach
  void leavesNoThread() throws IOException, InterruptedException {
    client.close();
    caller.shutdownNow();
    node.close();
    for (Thread thread : Thread.getAllStackTraces().keySet()) {
      if (!earlierThreads.contains(thread) && thread.getName().matches("raftlog-.*")) {
        thread.join();
      }
    }
  }

  /** Responds to the first request that gets as far as this text. */
  private Socket respond(String awaited, String response) throws IOException {
    while (true) {
      Socket socket = node.accept();
      var request = new StringBuilder();
      for (int next; (next = socket.getInputStream().read()) >= 0; ) {
        request.append((char) next);
        if (request.indexOf(awaited) >= 0) {
          socket.getOutputStream().write(response.getBytes(UTF_8));
          return socket;
        }
      }
      socket.close();
    }
  }

  private static void awaitEnd(Socket socket) {
    try (socket) {
      socket.getInputStream().readAllBytes();
    } catch (IOException reset) {
      // The client has closed the connection with unread bytes.
    }
  }

  /** With a key, the append needs no session. */
  private AppendException failedAppend() {
    Append append = Append.builder().add(PAID).idempotencyKey("key").build();
    return assertThrows(AppendException.class, () -> client.append(append));
  }

  @Test
  void aBodyThatStallsIsLeftAndACloseEndsTheCall() throws Exception {
    var call = caller.submit(this::failedAppend);
    awaitEnd(respond("paid", UNFINISHED));
    Socket second = respond("paid", "");
    client.close();
    assertEquals("ABORTED", call.get().reason());
    assertEquals(AppendException.Outcome.UNKNOWN, call.get().outcome());
    awaitEnd(second);
  }

  @Test
  void anInterruptEndsTheCallAndStaysSet() throws Exception {
    var call = caller.submit(() -> List.of(failedAppend().outcome(), Thread.interrupted()));
    Socket socket = respond("paid", UNFINISHED);
    caller.shutdownNow();
    assertEquals(List.of(AppendException.Outcome.UNKNOWN, true), call.get());
    awaitEnd(socket);
  }

  @Test
  void aCloseEndsIdleConnections() throws Exception {
    Exchange exchange =
        client.cluster.transport().start(client.cluster.address(), Request.get("read", "/"));
    Socket socket = respond("\r\n\r\n", UNAUTHORIZED);
    assertEquals(401, exchange.readAll(Deadline.after(Cluster.FOREVER)).status());
    client.close();
    awaitEnd(socket);
  }

  @Test
  void retriesAtAServerOfAnotherProtocolLeaveNoConnections() throws Exception {
    var call = caller.submit(this::failedAppend);
    respond("paid", NOT_HTTP).close();
    awaitEnd(respond("paid", NOT_HTTP));
    for (int count = 0; count < 2; count++) {
      awaitEnd(respond("paid", "HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n"));
    }
    respond("paid", UNAUTHORIZED).close();
    assertEquals("UNAUTHENTICATED", call.get().reason());
  }

  @Test
  void aBalancerWithOneServerOfAnotherProtocolLeavesNoConnections() throws Exception {
    var call = caller.submit(this::failedAppend);
    respond("paid", NOT_HTTP).close();
    respond("paid", UNAVAILABLE).close();
    respond("paid", NOT_HTTP).close();
    for (int count = 0; count < 2; count++) {
      respond("paid", UNAVAILABLE).close();
      awaitEnd(respond("paid", NOT_HTTP));
    }
    Socket silent = respond("paid", "");
    caller.shutdownNow();
    assertEquals("ABORTED", call.get().reason());
    awaitEnd(silent);
  }

  @Test
  void aBodyThatIsCutOffIsAFailure() throws Exception {
    Exchange truncated = startPost();
    Socket socket = respond("paid", UNFINISHED + EVENT);
    truncated.read(Cluster.FOREVER).orElseThrow();
    socket.close();
    assertThrows(Failure.class, () -> truncated.readAll(Deadline.after(Cluster.FOREVER)));
  }

  @Test
  void aConnectionIsKeptAfterChunksAndReplacedOnceTheServerHasClosedIt() throws Exception {
    Exchange first = startPost();
    String chunks = "transfer-encoding: chunked\r\n\r\n2;x\r\nab\r\n1\r\nc\r\n0\r\nx: y\r\n\r\n";
    try (Socket socket = respond("paid", "HTTP/1.1 100 Go\r\n\r\nHTTP/1.1 200 OK\r\n" + chunks)) {
      assertEquals("abc", new String(first.readAll(Deadline.after(Cluster.FOREVER)).body(), UTF_8));
      Exchange second = startPost();
      assertEquals('P', socket.getInputStream().read());
      socket.getOutputStream().write(UNAUTHORIZED.getBytes(UTF_8));
      assertEquals(401, second.readAll(Deadline.after(Cluster.FOREVER)).status());
    }
    Exchange third = startPost();
    respond("paid", UNAUTHORIZED).close();
    assertEquals(401, third.readAll(Deadline.after(Cluster.FOREVER)).status());
  }

  @Test
  void everyAddressOfANameIsTriedWithThatName() throws Exception {
    int port = node.getLocalPort();
    InetAddress refusing = InetAddress.getByName("127.0.0.2");
    InetAddress unwell = InetAddress.getByName("127.0.0.3");
    try (var leaderless = new ServerSocket(port, 0, unwell);
        var named = RaftlogClient.create("node_1.2shop.:" + port)) {
      named.cluster.transport().resolver =
          host -> new InetAddress[] {refusing, unwell, node.getInetAddress()};
      var call = caller.submit(() -> assertThrows(AppendException.class, () -> named.append(PAID)));
      try (Socket socket = leaderless.accept()) {
        socket
            .getOutputStream()
            .write("HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n".getBytes(UTF_8));
        Socket served = respond("host: node_1.2shop:" + port + "\r\n", UNAUTHORIZED);
        assertEquals("UNAUTHENTICATED", call.get().reason());
        served.close();
      }
    }
  }

  @Test
  void theProxyOfTheJvmGetsTheRequestOrATunnel() throws Exception {
    ProxySelector before = ProxySelector.getDefault();
    ProxySelector.setDefault(ProxySelector.of((InetSocketAddress) node.getLocalSocketAddress()));
    try {
      Transport transport = client.cluster.transport();
      Exchange plain = transport.start("http://log.test/base", Request.get("read", "/a"));
      respond("GET http://log.test/base/a HTTP/1.1", UNAUTHORIZED);
      assertEquals(401, plain.readAll(Deadline.after(Cluster.FOREVER)).status());
      Exchange secure = transport.start("https://log.test", Request.get("read", "/a"));
      Socket socket =
          respond(
              "CONNECT log.test:443 HTTP/1.1\r\nhost: log.test:443\r\n\r\n",
              "HTTP/1.1 200 OK\r\n\r\n");
      assertEquals(TLS_HANDSHAKE, socket.getInputStream().read());
      secure.close();
      awaitEnd(socket);
    } finally {
      ProxySelector.setDefault(before);
    }
  }

  private Exchange startPost() {
    Request request = Request.post("append", "/").body("paid".getBytes(UTF_8));
    return client.cluster.transport().start(client.cluster.address(), request);
  }

  @Test
  void anotherThreadClosesAWatchWithItsConnection() throws Exception {
    Watch watch = client.watch(Selection.all());
    var loop = caller.submit(() -> watch.stream().count());
    Socket socket = respond("\r\n\r\n", UNFINISHED);
    watch.close();
    assertEquals(0, loop.get());
    awaitEnd(socket);
  }

  @Test
  void anInvalidTokenIsNeitherSentNorQuoted() {
    try (var other =
        RaftlogClient.builder("127.0.0.1:" + node.getLocalPort())
            .token(() -> "secret\nx")
            .build()) {
      Request request = Request.post("append", "/").json(Map.of());
      Exchange exchange = other.cluster.transport().start(other.cluster.address(), request);
      Failure failure = assertThrows(Failure.class, () -> exchange.read(Cluster.FOREVER));
      exchange.close();
      assertFalse(failure.getMessage().contains("secret"));
      assertFalse(exchange.mayHaveArrived());
    }
  }

  @Test
  void aDeletionWhoseResponseIsLostSucceeds() throws Exception {
    var call = caller.submit(() -> client.consumers().delete("mailer"));
    respond("\r\n\r\n", "").close();
    rejectAll("NO_SUCH_CONSUMER");
    call.get();
  }

  private void rejectAll(String reason) {
    String response = "HTTP/1.1 404 No\r\nconnection: close\r\n\r\n{\"reason\":\"" + reason + "\"}";
    new Thread(
            () -> {
              while (!node.isClosed()) {
                try {
                  respond("\r\n\r\n", response).close();
                } catch (IOException closed) {
                  // The client has left this attempt, or the test has ended.
                }
              }
            })
        .start();
  }

  @Test
  void anErrorIsOneLine() {
    rejectAll("INVALID_REQUEST");
    var error = assertThrows(RaftlogException.class, () -> client.consumers().get("a\nb"));
    assertEquals(1, error.getMessage().lines().count());
  }

  @Test
  void aHangingTokenSupplierKeepsOnlySoManyThreads() throws Exception {
    var entered = new Semaphore(0);
    var token = new CompletableFuture<String>();
    var source =
        new TokenSource(() -> {
          entered.release();
          return token.join();
        });
    for (int count = 0; count < TokenSource.CONCURRENT_CALLS_MAX; count++) {
      new Thread(new FutureTask<>(source::get)).start();
    }
    entered.acquire(TokenSource.CONCURRENT_CALLS_MAX);
    var further = new Thread(new FutureTask<>(source::get));
    further.start();
    WaitingThreads.interruptAndJoin(further, Semaphore.class);
    token.complete("token");
    assertEquals(0, entered.availablePermits());
  }

  @Test
  void aPollThatDoesNotWaitPassesAllHeartbeatsThatHaveArrived() throws Exception {
    Watch watch = client.watch(Selection.all());
    assertFalse(watch.poll(Duration.ZERO).isPresent());
    // This takes several reads.
    String body = ":\n\n".repeat(70_000) + EVENT;
    String head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: " + body.length();
    awaitEnd(respond("\r\n\r\n", head + "\r\n\r\n" + body));
    assertEquals(7, watch.poll(Duration.ZERO).orElseThrow().index());
  }

  @Test
  void aWatchIsNotSplitForAParallelStream() throws Exception {
    Watch watch = client.watch(Selection.builder().to(7).build());
    assertFalse(watch.poll(Duration.ZERO).isPresent());
    Socket socket = respond("\r\n\r\n", UNFINISHED + EVENT);
    assertNull(watch.stream().parallel().spliterator().trySplit());
    assertEquals(7, watch.stream().parallel().findFirst().orElseThrow().index());
    awaitEnd(socket);
  }

  private static String event(int index, int second, boolean continues) {
    String time = "\"time\":\"2026-01-31T12:00:0" + second + "Z\"";
    String rest = "\"data\":\"a\",\"submission_continues\":" + continues;
    return "id: " + index + "\ndata: {\"index\":" + index + "," + time + "," + rest + "}\n\n";
  }

  @Test
  void aBatchEndsWithASubmission() throws Exception {
    Watch watch = client.watch(Selection.builder().to(8).build());
    assertFalse(watch.poll(Duration.ZERO).isPresent());
    Socket socket = respond("\r\n\r\n", UNFINISHED);
    var batches = watch.batches().iterator();
    List<String> seen = new ArrayList<>();
    for (String piece :
        List.of(
            event(1, 1, true) + event(3, 2, true),
            event(4, 2, false) + event(6, 3, true),
            "id: 7\nevent: position\ndata:\n\n",
            event(8, 4, true))) {
      socket.getOutputStream().write(piece.getBytes(UTF_8));
      Batch batch = batches.next();
      var indexes = batch.operations().stream().map(Operation::index).toList();
      seen.add(indexes + " then " + batch.resumeToken());
    }
    assertEquals(List.of("[1] then 1", "[3, 4] then 4", "[6] then 7", "[8] then 8"), seen);
    awaitEnd(socket);
  }
}
