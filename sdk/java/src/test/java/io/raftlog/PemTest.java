package io.raftlog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.PublicKey;
import java.util.Arrays;
import java.util.Base64;
import org.junit.jupiter.api.Test;

class PemTest {
  @Test
  void readsPkcs1() throws GeneralSecurityException {
    check("RSA", 2048, 26);
  }

  @Test
  void readsSec1() throws GeneralSecurityException {
    check("EC", 256, 28);
  }

  /** The older formats are PKCS #8 without its first bytes. */
  private static void check(String algorithm, int bits, int wrapperBytes)
      throws GeneralSecurityException {
    var generator = KeyPairGenerator.getInstance(algorithm);
    generator.initialize(bits);
    KeyPair pair = generator.generateKeyPair();
    byte[] pkcs8 = pair.getPrivate().getEncoded();
    String base64 =
        Base64.getMimeEncoder()
            .encodeToString(Arrays.copyOfRange(pkcs8, wrapperBytes, pkcs8.length));
    String pem =
        "-----BEGIN %1$s-----\n%2$s\n-----END %1$s-----\n"
            .formatted(algorithm + " PRIVATE KEY", base64);
    assertEquals(pair.getPrivate(), Pem.privateKey(pem, pair.getPublic()));
    PublicKey other = generator.generateKeyPair().getPublic();
    assertThrows(GeneralSecurityException.class, () -> Pem.privateKey(pem, other));
  }
}
