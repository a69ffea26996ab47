package io.raftlog;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.net.Socket;
import java.security.NoSuchAlgorithmException;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.StandardConstants;

/** Begins TLS on a connected socket, and checks that the server's certificate has its name. */
final class TlsHandshake {
  /** The tag of a DNS name among the alternative names of a certificate. */
  private static final Integer DNS_NAME = 2;

  private TlsHandshake() {}

  /** The context is null for the JDK's default. */
  static Socket run(SSLContext context, Socket plain, Origin origin) throws IOException {
    try {
      SSLContext chosen = context == null ? SSLContext.getDefault() : context;
      String name = origin.name();
      var socket =
          (SSLSocket)
              chosen
                  .getSocketFactory()
                  .createSocket(plain, name, origin.port(), /* autoClose= */ true);
      boolean isCheckedByJdk = origin.isIpAddress() || isStandard(name);
      SSLParameters parameters = socket.getSSLParameters();
      parameters.setEndpointIdentificationAlgorithm(isCheckedByJdk ? "HTTPS" : "");
      if (!origin.isIpAddress()) {
        parameters.setServerNames(List.of(isCheckedByJdk ? new SNIHostName(name) : asIs(name)));
      }
      socket.setSSLParameters(parameters);
      socket.startHandshake();
      if (!isCheckedByJdk) {
        checkName((X509Certificate) socket.getSession().getPeerCertificates()[0], name);
      }
      return socket;
    } catch (NoSuchAlgorithmException | CertificateException error) {
      throw new SSLException(error.getMessage(), error);
    }
  }

  /** The JDK matches no other name, such as one with an underscore, with any certificate. */
  private static boolean isStandard(String name) {
    try {
      new SNIHostName(name);
      return true;
    } catch (IllegalArgumentException odd) {
      return false;
    }
  }

  private static SNIServerName asIs(String name) {
    return new SNIServerName(StandardConstants.SNI_HOST_NAME, name.getBytes(US_ASCII)) {};
  }

  static void checkName(X509Certificate certificate, String name) throws CertificateException {
    Collection<List<?>> names =
        Objects.requireNonNullElse(certificate.getSubjectAlternativeNames(), List.of());
    String wildcard = name.contains(".") ? name.replaceFirst("^[^.]+", "*") : name;
    boolean matches =
        names.stream()
            .filter(entry -> DNS_NAME.equals(entry.get(0)))
            .map(entry -> entry.get(1).toString())
            .anyMatch(given -> given.equalsIgnoreCase(name) || given.equalsIgnoreCase(wildcard));
    if (!matches) {
      throw new CertificateException("No subject alternative DNS name matching " + name);
    }
  }
}
