package io.raftlog;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Supplies the TLS context of PEM files, and a new one once they have changed and are usable. */
final class TlsFiles implements Supplier<SSLContext> {
  private static final Duration CHECK_INTERVAL = Duration.ofSeconds(1);

  private record Contents(String authorities, String chain, String key) {}

  private final Path caFile;
  private final Path certificateFile;
  private final Path keyFile;
  private final System.Logger logger;
  private final ReentrantLock lock = new ReentrantLock();
  private SSLContext context;
  private Contents loaded;
  private Deadline nextCheck = Deadline.after(CHECK_INTERVAL);
  private boolean hasWarned;

  /** Files that are not needed are null. */
  TlsFiles(Path caFile, Path certificateFile, Path keyFile, System.Logger logger) {
    this.caFile = caFile;
    this.certificateFile = certificateFile;
    this.keyFile = keyFile;
    this.logger = logger;
    load();
  }

  @Override
  public SSLContext get() {
    lock.lock();
    try {
      if (nextCheck.hasPassed()) {
        reload();
      }
      return context;
    } finally {
      lock.unlock();
    }
  }

  void reload() {
    nextCheck = Deadline.after(CHECK_INTERVAL);
    try {
      load();
      hasWarned = false;
    } catch (IllegalArgumentException error) {
      if (!hasWarned) {
        logger.log(
            System.Logger.Level.WARNING,
            error.getMessage() + "; the client keeps the previous certificates");
      }
      hasWarned = true;
    }
  }

  private void load() {
    var contents = new Contents(read(caFile), read(certificateFile), read(keyFile));
    if (contents.equals(loaded)) {
      return;
    }
    try {
      SSLContext fresh = SSLContext.getInstance("TLS");
      fresh.init(
          keyFile == null ? null : identity(contents),
          caFile == null ? null : trust(contents),
          null);
      context = fresh;
      loaded = contents;
    } catch (GeneralSecurityException | IOException error) {
      List<Path> files =
          Stream.of(caFile, certificateFile, keyFile).filter(Objects::nonNull).toList();
      throw new IllegalArgumentException(
          "cannot use the TLS files " + files + ": " + error.getMessage(), error);
    }
  }

  static String read(Path file) {
    try {
      return file == null ? "" : Files.readString(file, ISO_8859_1);
    } catch (IOException error) {
      throw new IllegalArgumentException(
          "cannot read " + file + ": check its path and permissions", error);
    }
  }

  private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
    KeyStore store = KeyStore.getInstance("PKCS12");
    store.load(null, null);
    return store;
  }

  private static TrustManager[] trust(Contents contents)
      throws GeneralSecurityException, IOException {
    KeyStore store = emptyStore();
    for (Certificate authority : Pem.certificates(contents.authorities())) {
      store.setCertificateEntry("ca" + store.size(), authority);
    }
    var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    factory.init(store);
    return factory.getTrustManagers();
  }

  private static KeyManager[] identity(Contents contents)
      throws GeneralSecurityException, IOException {
    List<Certificate> chain = Pem.certificates(contents.chain());
    PrivateKey key = Pem.privateKey(contents.key(), chain.get(0).getPublicKey());
    var noPassword = new char[0];
    KeyStore store = emptyStore();
    store.setKeyEntry("client", key, noPassword, chain.toArray(Certificate[]::new));
    var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    factory.init(store, noPassword);
    return factory.getKeyManagers();
  }
}
