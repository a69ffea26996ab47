package io.raftlog;

import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** The PEM files of a client. Files that it does not need are null. */
record TlsFiles(Path caFile, Path certificateFile, Path keyFile) {
  Supplier<SSLContext> follow(System.Logger logger) {
    List<Path> files =
        Stream.of(caFile, certificateFile, keyFile).filter(Objects::nonNull).toList();
    return new CredentialFiles<>(files, this::toContext, logger);
  }

  private SSLContext toContext(Map<Path, String> texts) {
    try {
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(
          keyFile == null ? null : identity(texts), caFile == null ? null : trust(texts), null);
      return context;
    } catch (GeneralSecurityException | IOException error) {
      throw new IllegalArgumentException(error.getMessage(), error);
    }
  }

  private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
    KeyStore store = KeyStore.getInstance("PKCS12");
    store.load(null, null);
    return store;
  }

  private TrustManager[] trust(Map<Path, String> texts)
      throws GeneralSecurityException, IOException {
    KeyStore store = emptyStore();
    for (Certificate authority : Pem.certificates(texts.get(caFile))) {
      store.setCertificateEntry("ca" + store.size(), authority);
    }
    var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    factory.init(store);
    return factory.getTrustManagers();
  }

  private KeyManager[] identity(Map<Path, String> texts)
      throws GeneralSecurityException, IOException {
    List<Certificate> chain = Pem.chain(texts.get(certificateFile));
    PrivateKey key = Pem.privateKey(texts.get(keyFile), chain.getFirst().getPublicKey());
    var noPassword = new char[0];
    KeyStore store = emptyStore();
    store.setKeyEntry("client", key, noPassword, chain.toArray(Certificate[]::new));
    var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    factory.init(store, noPassword);
    return factory.getKeyManagers();
  }
}
