package io.raftlog;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.Optional;

/** The name of a worker in the cluster: its host and a random part. */
record WorkerName(String text) {
  /** With the random part, this fills the 64 bytes of a name. */
  private static final int HOST_LENGTH_MAX = 47;

  static WorkerName random() {
    String host =
        Optional.ofNullable(System.getenv("HOSTNAME"))
            .orElseGet(WorkerName::lookUpHost)
            .replaceAll("[^!-~]", "_");
    return new WorkerName(
        host.substring(0, Math.min(host.length(), HOST_LENGTH_MAX))
            + "-"
            + HexFormat.of().toHexDigits(new SecureRandom().nextLong()));
  }

  private static String lookUpHost() {
    try {
      return InetAddress.getLocalHost().getHostName();
    } catch (UnknownHostException unknown) {
      return "worker";
    }
  }
}
