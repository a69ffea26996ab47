package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import io.raftlog.testing.DevServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** The volume of a pod, and handshakes that fail. A refusal that is retried exceeds the timeout. */
@Timeout(value = 300, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class VolumeTest {
  private static final NewOperation PAID = NewOperation.of("orders/1", "paid");

  /** It opens a session, and responds to an append. */
  private static final String APPENDED = "{\"client_id\":\"a\",\"outcomes\":[{\"first_index\":1}]}";

  private static final String EVENT =
      "id: 7\ndata: {\"index\":7,\"time\":\"2026-01-31T12:00:00Z\",\"data\":\"paid\"}\n\n";
  private static final String PASSWORD = "password";

  /** A certificate for 127.0.0.1 and two names that is its own CA. */
  private record Identity(String pem, SSLContext context) {}

  private static Identity ours;
  private static Identity theirs;

  private final List<HttpServer> servers = new ArrayList<>();
  private final List<String> tokens = new CopyOnWriteArrayList<>();
  @TempDir Path volume;

  @BeforeAll
  static void createIdentities(@TempDir Path directory) throws Exception {
    ours = newIdentity(directory, "ours");
    theirs = newIdentity(directory, "theirs");
  }

  private static Identity newIdentity(Path directory, String name) throws Exception {
    var keytool =
        new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "keytool").toString());
    String flags =
        "-genkeypair -keyalg EC -ext san=ip:127.0.0.1,dns:demo.shop,dns:demo.2shop -alias key"
            + " -keystore %1$s -dname CN=%1$s -storepass %2$s";
    keytool.command().addAll(List.of(flags.formatted(name, PASSWORD).split(" ")));
    assertEquals(0, keytool.directory(directory.toFile()).start().waitFor());
    KeyStore store = KeyStore.getInstance(directory.resolve(name).toFile(), PASSWORD.toCharArray());
    var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(store, PASSWORD.toCharArray());
    SSLContext context = SSLContext.getInstance("TLS");
    context.init(keys.getKeyManagers(), null, null);
    String base64 =
        Base64.getMimeEncoder().encodeToString(store.getCertificate("key").getEncoded());
    return new Identity(
        "-----BEGIN CERTIFICATE-----\n" + base64 + "\n-----END CERTIFICATE-----\n", context);
  }

  @BeforeEach
  void mount() throws IOException {
    project(ours, "secret");
    for (String name : List.of("ca.crt", "token")) {
      Files.createSymbolicLink(volume.resolve(name), Path.of("..data", name));
    }
  }

  @AfterEach
  void stopServers() {
    servers.forEach(server -> server.stop(0));
    servers.clear();
  }

  /** Replaces both files at once, as the kubelet does. */
  private void project(Identity authority, String token) throws IOException {
    Path version = Files.createTempDirectory(volume, "..version");
    Files.writeString(version.resolve("ca.crt"), authority.pem());
    Files.writeString(version.resolve("token"), token);
    Path link = Files.createSymbolicLink(volume.resolve("..new"), version);
    Files.move(link, volume.resolve("..data"), StandardCopyOption.ATOMIC_MOVE);
  }

  private int startTls(Identity identity, int port) throws IOException {
    HttpsServer server = HttpsServer.create();
    server.setHttpsConfigurator(new HttpsConfigurator(identity.context()));
    return start(server, port);
  }

  private int start(HttpServer server, int port) throws IOException {
    server.bind(new InetSocketAddress("127.0.0.1", port), 0);
    server.createContext(
        "/",
        exchange -> {
          if (!exchange.getRequestURI().getPath().equals("/v1/sessions")) {
            tokens.addAll(exchange.getRequestHeaders().getOrDefault("authorization", List.of()));
          }
          exchange.getRequestBody().readAllBytes();
          byte[] body =
              (exchange.getRequestMethod().equals("GET") ? EVENT : APPENDED).getBytes(UTF_8);
          exchange.sendResponseHeaders(200, body.length);
          exchange.getResponseBody().write(body);
          exchange.close();
        });
    server.start();
    servers.add(server);
    return server.getAddress().getPort();
  }

  private RaftlogClient inPod(RaftlogClient.Builder builder) {
    return builder
        .timeout(Duration.ofHours(1))
        .build(Map.of("RAFTLOG_SECRETS_DIR", volume.toString()));
  }

  private RaftlogClient inPod(String addresses) {
    return inPod(RaftlogClient.builder(addresses));
  }

  private static void appendAndClose(RaftlogClient client) {
    try (client) {
      client.append(PAID);
    }
  }

  @Test
  void anOpenClientFollowsTheTokenAndTheCa() throws IOException {
    int port = startTls(ours, 0);
    appendAndClose(inPod("https://127.0.0.1:" + port));
    try (var client = inPod("127.0.0.1:" + port)) {
      client.append(PAID);
      stopServers();
      startTls(theirs, port);
      project(theirs, "rotated");
      client.append(PAID);
    }
    assertEquals(List.of("Bearer secret", "Bearer secret", "Bearer rotated"), tokens);
  }

  @Test
  void aProgramThatChoosesAnythingGetsNothingFromTheVolume() throws IOException {
    String plain = "127.0.0.1:" + start(HttpServer.create(), 0);
    String secure = "127.0.0.1:" + startTls(ours, 0);
    appendAndClose(inPod("http://" + plain));
    appendAndClose(inPod(plain + ",http://" + plain));
    appendAndClose(inPod(RaftlogClient.builder(secure).caFile(volume.resolve("ca.crt"))));
    RaftlogClient withToken = inPod(RaftlogClient.builder(secure).token(() -> "own"));
    var error = assertThrows(AppendException.class, () -> appendAndClose(withToken));
    assertFalse(error.getMessage().contains("volume"), error.getMessage());
    appendAndClose(RaftlogClient.builder(plain).build(Map.of("RAFTLOG_SECRETS_DIR", "")));
    assertEquals(List.of(), tokens);
  }

  @Test
  void aCertificateIsCheckedForEveryKindOfName() throws Exception {
    int port = startTls(ours, 0);
    appendAndClose(onLoopback("demo.shop.:" + port));
    appendAndClose(onLoopback("demo.2shop:" + port));
    RaftlogClient stranger = onLoopback("other.2shop:" + port);
    var error = assertThrows(AppendException.class, () -> appendAndClose(stranger));
    assertTrue(error.getMessage().contains("is not for other.2shop"), error.getMessage());
    // The JDK's server refuses a name with an underscore, so only its check can run here.
    var certificate = (X509Certificate) Pem.certificates(ours.pem()).get(0);
    TlsHandshake.checkName(certificate, "Demo.Shop");
    assertThrows(CertificateException.class, () -> TlsHandshake.checkName(certificate, "a_b.shop"));
    assertEquals(2, tokens.size());
  }

  private RaftlogClient onLoopback(String address) {
    RaftlogClient client = inPod(address);
    client.cluster.transport().resolver = host -> InetAddress.getAllByName("127.0.0.1");
    return client;
  }

  @Test
  void aVolumeThatCannotBeReadIsAnError() throws IOException {
    Map<String, String> missing = Map.of("RAFTLOG_SECRETS_DIR", volume + "/missing");
    var error =
        assertThrows(
            IllegalArgumentException.class, () -> RaftlogClient.builder("a:1").build(missing));
    assertTrue(error.getMessage().contains("which RAFTLOG_SECRETS_DIR names"), error.getMessage());
    // Unlike a permission, a loop of links stops root too.
    Files.delete(volume.resolve("..data"));
    Files.createSymbolicLink(volume.resolve("..data"), Path.of("..data"));
    error = assertThrows(IllegalArgumentException.class, () -> inPod("a:1"));
    assertTrue(error.getMessage().contains("cannot read"), error.getMessage());
  }

  @Test
  void halfAVolumeIsAnError() throws IOException {
    Files.delete(volume.resolve("token"));
    var error = assertThrows(IllegalArgumentException.class, () -> inPod("a:1"));
    assertTrue(error.getMessage().contains("has ca.crt but no token"), error.getMessage());
    Files.move(volume.resolve("ca.crt"), volume.resolve("token"));
    error = assertThrows(IllegalArgumentException.class, () -> inPod("a:1"));
    assertTrue(error.getMessage().contains("has token but no ca.crt"), error.getMessage());
  }

  @Test
  void aFailedHandshakeEndsEveryKindOfCallAtOnce() throws IOException {
    String strangers =
        "127.0.0.1:%d,127.0.0.1:%d".formatted(startTls(theirs, 0), startTls(theirs, 0));
    expectRefusal(strangers, "not trusted here");
    expectRefusal("localhost:" + startTls(ours, 0), "is not for localhost");
    try (var plain = new DevServer()) {
      expectRefusal(plain.address().replace("http://", ""), "without TLS");
    }
    assertEquals(List.of(), tokens);
    // Such nodes stop nothing while there is another.
    appendAndClose(inPod(strangers + ",127.0.0.1:" + startTls(ours, 0)));
  }

  private void expectRefusal(String addresses, String words) {
    try (var client = inPod(addresses);
        var watch = client.watch(Selection.all())) {
      var error = assertThrows(AppendException.class, () -> client.append(PAID));
      assertEquals(AppendException.Outcome.NOT_APPENDED, error.outcome());
      var settings = ConsumerSettings.builder(ConsumerStart.first()).build();
      List<Executable> calls =
          List.of(
              () -> client.append(PAID),
              () -> watch.iterator().next(),
              () -> client.worker("mailer", settings, delivery -> {}).start());
      for (Executable call : calls) {
        String message = assertThrows(RaftlogException.class, call).getMessage();
        assertTrue(message.contains(words) && message.contains("the volume " + volume), message);
      }
    }
  }

  @Test
  void aWatchOutlastsACaThatReachesTheServerFirst() throws IOException {
    int port = startTls(ours, 0);
    try (var client = inPod("127.0.0.1:" + port);
        var watch = client.watch(Selection.all())) {
      assertTrue(watch.poll(Cluster.FOREVER).isPresent());
      stopServers();
      startTls(theirs, port);
      assertFalse(watch.poll(Duration.ofSeconds(1)).isPresent());
      project(theirs, "rotated");
      assertTrue(watch.poll(Cluster.FOREVER).isPresent());
    }
  }
}
