import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.AppendException;
import io.raftlog.NewOperation;
import io.raftlog.RaftlogClient;
import io.raftlog.RaftlogException;
import io.raftlog.Selection;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/**
 * Certificates and tokens, with the cluster and the files of {@code security/tokens.rs} in
 * tests/processes.
 */
class TlsTest {
  private static final Path FILES = Path.of(System.getProperty("credentials"));
  private static final NewOperation PAID = NewOperation.of("orders/1", "paid");
  private static final String BYTE_ORDER_MARK = "\ufeff";

  private final RecordingLogger logger = new RecordingLogger();
  private final RaftlogClient.Builder builder =
      RaftlogClient.builder(System.getProperty("address"))
          .timeout(Duration.ofMinutes(1))
          .logger(logger)
          .caFile(FILES.resolve("peer-ca.crt"));
  @TempDir Path directory;

  @Test
  void followsItsTokenFile() throws IOException {
    try (var client = builder.tokenFile(install("token", read("expired"), UTF_8)).build()) {
      var error = assertThrows(AppendException.class, () -> client.append(PAID));
      assertEquals("UNAUTHENTICATED", error.reason());
      assertEquals(AppendException.Outcome.NOT_APPENDED, error.outcome());
      assertTrue(error.getMessage().contains("expired"), error.getMessage());
      assertFalse(error.getMessage().contains(read("expired")));
      for (String name : List.of("checkout", "billing")) {
        install("token", BYTE_ORDER_MARK + read(name) + "\r\n", UTF_8);
        assertEquals("serviceaccount:shop/" + name, submitter(client));
      }
      install("token", "", UTF_8);
      assertEquals("serviceaccount:shop/billing", submitter(client));
      assertFalse(logger.warnings.isEmpty());
    }
  }

  @Test
  void readsTheFilesOfWindowsPowerShell() throws IOException {
    builder.caFile(installForWindows("peer-ca.crt")).tokenFile(installForWindows("checkout"));
    try (var client = builder.build()) {
      assertEquals("serviceaccount:shop/checkout", submitter(client));
    }
  }

  @Test
  void followsItsCertificate() throws IOException {
    Path certificate = install("crt", read("client-shop.crt"), UTF_8);
    Path key = install("key", read("client-shop.key"), UTF_8);
    try (var client = builder.clientCertificate(certificate, key).build()) {
      assertEquals("cn:shop", submitter(client));
      install("crt", read("client-ops.crt"), UTF_8);
      assertEquals("cn:shop", submitter(client));
      assertFalse(logger.warnings.isEmpty());
      install("key", read("client-ops.key"), UTF_8);
      assertEquals("cn:ops", submitter(client));
    }
  }

  @Test
  void presentsACertificateThatABundleOfCasFollows() throws IOException {
    String bundle = read("peer-ca.crt") + read("client-ca.crt") + read("client-ca.crt");
    Path certificate = install("crt", read("client-shop.crt") + bundle, UTF_8);
    try (var client =
        builder.clientCertificate(certificate, FILES.resolve("client-shop.key")).build()) {
      assertEquals("cn:shop", submitter(client));
    }
  }

  @Test
  void watchesWithATokenFromASupplier() throws IOException {
    String token = read("checkout");
    try (var client = builder.token(() -> token).build();
        var watch = client.watch(Selection.subject("watched"))) {
      client.append(NewOperation.of("watched", "x"));
      assertEquals("serviceaccount:shop/checkout", watch.iterator().next().submitter());
    }
  }

  @Test
  void isRejectedWithoutAnIdentity() {
    try (var client = builder.build()) {
      var error = assertThrows(RaftlogException.class, () -> client.read(Selection.all()));
      assertEquals("UNAUTHENTICATED", error.reason());
    }
  }

  @Test
  void sendsNothingToAServerOfAnotherCa() {
    builder.caFile(FILES.resolve("client-ca.crt")).tokenFile(FILES.resolve("checkout"));
    try (var client = builder.build()) {
      var error = assertThrows(AppendException.class, () -> client.append(PAID));
      assertEquals(AppendException.Outcome.NOT_APPENDED, error.outcome(), error.getMessage());
      assertTrue(error.getMessage().contains("not trusted here"), error.getMessage());
    }
  }

  @Test
  void rejectsACaFileWithoutACertificate() {
    assertThrows(
        IllegalArgumentException.class, () -> builder.caFile(FILES.resolve("checkout")).build());
  }

  private static String submitter(RaftlogClient client) {
    long index = client.append(PAID).firstIndex();
    return client.read(Selection.builder().from(index).build()).operations().get(0).submitter();
  }

  private static String read(String name) throws IOException {
    return Files.readString(FILES.resolve(name));
  }

  private Path installForWindows(String name) throws IOException {
    return install(name, (BYTE_ORDER_MARK + read(name) + "\n").replace("\n", "\r\n"), UTF_16LE);
  }

  /** Replaces a file as Kubernetes does. */
  private Path install(String name, String content, Charset charset) throws IOException {
    Path written = Files.writeString(directory.resolve("new"), content, charset);
    return Files.move(written, directory.resolve(name), StandardCopyOption.ATOMIC_MOVE);
  }
}
