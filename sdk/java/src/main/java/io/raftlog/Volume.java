package io.raftlog;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.Map;
import java.util.Optional;

/** The volume that a pod mounts, with the CA of a cluster and the token of its ServiceAccount. */
record Volume(Path directory) {
  private static final String VARIABLE = "RAFTLOG_SECRETS_DIR";
  private static final String DEFAULT_DIRECTORY = "/var/run/secrets/raftlog.io";

  /**
   * Throws an IllegalArgumentException if only one of the two files is there, or if the variable
   * names no directory.
   */
  static Optional<Volume> find(Map<String, String> environment) {
    String directory = environment.getOrDefault(VARIABLE, DEFAULT_DIRECTORY);
    var volume = new Volume(Path.of(directory));
    if (directory.isEmpty()
        || (!environment.containsKey(VARIABLE) && !Files.isDirectory(volume.directory))) {
      return Optional.empty();
    }
    try {
      // With the dot, a file is an error too.
      Files.readAttributes(volume.directory.resolve("."), BasicFileAttributes.class);
    } catch (IOException error) {
      throw new IllegalArgumentException(
          "cannot use %s, which %s names: %s; mount the volume there, or set the variable to nothing"
              .formatted(directory, VARIABLE, error),
          error);
    }
    // A file that may not be read is not missing, so that the attempt to read it says why.
    boolean hasCa = !Files.notExists(volume.caFile());
    boolean hasToken = !Files.notExists(volume.tokenFile());
    if (hasCa == hasToken) {
      return hasCa ? Optional.of(volume) : Optional.empty();
    }
    throw new IllegalArgumentException(
        "%s has %s: mount a volume with both, or give a CA, a credential or an http:// address"
            .formatted(directory, hasCa ? "ca.crt but no token" : "token but no ca.crt"));
  }

  Path caFile() {
    return directory.resolve("ca.crt");
  }

  Path tokenFile() {
    return directory.resolve("token");
  }

  /** For the end of an error about a handshake, since the program has not asked for TLS. */
  String advice() {
    return " (the client uses the volume %s: mount that of this cluster, or give a CA or an http:// address)"
        .formatted(directory);
  }
}
