package io.raftlog;

import java.security.cert.CertPathBuilderException;
import java.security.cert.CertPathValidatorException;
import java.security.cert.CertificateException;
import java.security.cert.CertificateExpiredException;
import java.security.cert.CertificateNotYetValidException;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;

/** Recognizes the handshakes that fail until somebody changes a setting or a certificate. */
final class TlsMismatch {
  // The JDK tells these apart only by their messages.
  private static final Pattern WRONG_NAME =
      Pattern.compile("^No (subject alternative|name matching)");
  private static final Pattern PLAINTEXT = Pattern.compile("(?i)unrecognized SSL message");
  private static final Pattern REFUSED =
      Pattern.compile(
          "Received fatal alert: .*(certificate|unknown_ca|handshake_failure|protocol_version)");

  private TlsMismatch() {}

  /** Returns what is wrong and the way in, or nothing for any other error. */
  static Optional<String> describe(String address, Throwable error) {
    if (hasCause(error, CertificateExpiredException.class)
        || hasCause(error, CertificateNotYetValidException.class)) {
      return Optional.of(
          "the server's certificate is not valid now: renew it, or correct this host's clock");
    }
    if (hasCause(error, CertPathBuilderException.class)
        || hasCause(error, CertPathValidatorException.class)) {
      return Optional.of(
          "the server's certificate is signed by a CA that is not trusted here: give its CA"
              + " (caFile)");
    }
    if (message(error, CertificateException.class, WRONG_NAME).isPresent()) {
      return Optional.of(
          "the server's certificate is not for %s: connect by a name in it"
              .formatted(Origin.of(address).name()));
    }
    if (hasCause(error, CertificateException.class)) {
      return Optional.of(
          "the server's certificate is not valid (%s): replace it".formatted(error.getMessage()));
    }
    if (message(error, SSLException.class, PLAINTEXT).isPresent()) {
      return Optional.of(
          "the server answers without TLS: connect with http://, or enable TLS there");
    }
    return message(error, SSLException.class, REFUSED)
        .map(alert ->
            "the server refuses the handshake ("
                + alert
                + "): give a certificate that it accepts (clientCertificate)");
  }

  static boolean hasCause(Throwable error, Class<?> type) {
    return causes(error).anyMatch(type::isInstance);
  }

  private static Optional<String> message(Throwable error, Class<?> type, Pattern pattern) {
    return causes(error)
        .filter(type::isInstance)
        .map(cause -> Objects.toString(cause.getMessage(), ""))
        .filter(pattern.asPredicate())
        .findFirst();
  }

  private static Stream<Throwable> causes(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause);
  }
}
