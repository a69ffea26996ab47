package io.raftlog;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Decodes certificates and keys. The JDK reads only PKCS #8, but cert-manager writes PKCS #1 and
 * SEC 1 by default.
 */
final class Pem {
  private static final byte SEQUENCE = 0x30;
  private static final byte OCTET_STRING = 0x04;
  private static final byte[] VERSION_ZERO = {0x02, 0x01, 0x00};

  /** In DER, a length with this bit has the number of bytes of the real length. */
  private static final int LONG_FORM = 0x80;

  private Pem() {}

  private static List<byte[]> blocks(String text, String label) {
    Pattern block = Pattern.compile("-----BEGIN " + label + "-----([A-Za-z0-9+/=\\s]+)-----END");
    return block
        .matcher(text)
        .results()
        .map(found -> Base64.getMimeDecoder().decode(found.group(1)))
        .toList();
  }

  /** Returns at least one certificate. */
  static List<Certificate> certificates(String text) throws CertificateException {
    var factory = CertificateFactory.getInstance("X.509");
    List<Certificate> certificates = new ArrayList<>();
    for (byte[] block : blocks(text, "CERTIFICATE")) {
      certificates.add(factory.generateCertificate(new ByteArrayInputStream(block)));
    }
    if (certificates.isEmpty()) {
      throw new CertificateException("a certificate is missing: give it in PEM");
    }
    return certificates;
  }

  /**
   * Returns the first certificate and its issuers, in their order. A key store takes nothing else,
   * but a file often ends with a whole bundle of CAs.
   */
  static List<Certificate> chain(String text) throws CertificateException {
    List<Certificate> rest = certificates(text);
    List<Certificate> chain = new ArrayList<>();
    Optional<Certificate> next = Optional.of(rest.getFirst());
    while (next.isPresent()) {
      var last = (X509Certificate) next.get();
      chain.add(last);
      rest.removeIf(last::equals);
      next = rest.stream().filter(other -> hasIssued((X509Certificate) other, last)).findFirst();
    }
    return chain;
  }

  /** After a rotation, two CAs may have the same name. */
  private static boolean hasIssued(X509Certificate issuer, X509Certificate certificate) {
    try {
      certificate.verify(issuer.getPublicKey());
      return issuer.getSubjectX500Principal().equals(certificate.getIssuerX500Principal());
    } catch (GeneralSecurityException otherKey) {
      return false;
    }
  }

  static PrivateKey privateKey(String text, PublicKey certified) throws GeneralSecurityException {
    Stream<byte[]> converted =
        blocks(text, "(?:RSA|EC) PRIVATE KEY").stream().map(key -> toPkcs8(key, certified));
    byte[] encoded =
        Stream.concat(blocks(text, "PRIVATE KEY").stream(), converted)
            .findFirst()
            .orElseThrow(
                () -> new KeyException("the key is missing: give it in PEM, without a password"));
    PrivateKey key =
        KeyFactory.getInstance(certified.getAlgorithm())
            .generatePrivate(new PKCS8EncodedKeySpec(encoded));
    checkPair(key, certified);
    return key;
  }

  /** A renewal may have replaced only one of the two files so far. */
  private static void checkPair(PrivateKey key, PublicKey certified)
      throws GeneralSecurityException {
    String algorithm =
        switch (key.getAlgorithm()) {
          case "RSA" -> "SHA256withRSA";
          case "EC" -> "SHA256withECDSA";
          default -> key.getAlgorithm();
        };
    var signature = Signature.getInstance(algorithm);
    signature.initSign(key);
    signature.update(certified.getEncoded());
    byte[] signed = signature.sign();
    signature.initVerify(certified);
    signature.update(certified.getEncoded());
    if (!signature.verify(signed)) {
      throw new KeyException("the key belongs to another certificate");
    }
  }

  /** PKCS #8 adds the identifier of the algorithm, which is the first element of a public key. */
  private static byte[] toPkcs8(byte[] key, PublicKey certified) {
    byte[] algorithm = firstContent(firstContent(certified.getEncoded()));
    return element(
        SEQUENCE, VERSION_ZERO, element(SEQUENCE, algorithm), element(OCTET_STRING, key));
  }

  /** The JDK has encoded these bytes, so they are valid DER. */
  private static byte[] firstContent(byte[] elements) {
    ByteBuffer rest = ByteBuffer.wrap(elements).position(1);
    int first = Byte.toUnsignedInt(rest.get());
    int length = first < LONG_FORM ? first : 0;
    for (int left = first - LONG_FORM; left > 0; left--) {
      length = length << Byte.SIZE | Byte.toUnsignedInt(rest.get());
    }
    var content = new byte[length];
    rest.get(content);
    return content;
  }

  private static byte[] element(byte tag, byte[]... parts) {
    int length = Stream.of(parts).mapToInt(part -> part.length).sum();
    int lengthBytes = Integer.BYTES - Integer.numberOfLeadingZeros(length | 1) / Byte.SIZE;
    var bytes = new ByteArrayOutputStream();
    bytes.write(tag);
    if (length >= LONG_FORM) {
      bytes.write(LONG_FORM | lengthBytes);
    }
    for (int place = lengthBytes - 1; place >= 0; place--) {
      bytes.write(length >> place * Byte.SIZE);
    }
    Stream.of(parts).forEach(bytes::writeBytes);
    return bytes.toByteArray();
  }
}
