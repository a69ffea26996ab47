package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_16LE;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.function.Supplier;

/** Supplies a credential from files, and a new one once they have changed and are usable. */
final class CredentialFiles<T> implements Supplier<T> {
  private final List<Path> files;
  private final Function<Map<Path, String>, T> decode;
  private final System.Logger logger;
  private Map<Path, String> seen;
  private T credential;
  private boolean hasWarned;

  /** The decoder gets the text of each file, and rejects it with an IllegalArgumentException. */
  CredentialFiles(List<Path> files, Function<Map<Path, String>, T> decode, System.Logger logger) {
    this.files = files;
    this.decode = decode;
    this.logger = logger;
    load();
  }

  static Supplier<String> ofToken(Path file, System.Logger logger) {
    return new CredentialFiles<>(
        List.of(file), texts -> TokenSource.checkToken(texts.get(file)), logger);
  }

  @Override
  public synchronized T get() {
    reload();
    return credential;
  }

  private void reload() {
    try {
      load();
    } catch (IllegalArgumentException error) {
      if (!hasWarned) {
        logger.log(
            System.Logger.Level.WARNING,
            error.getMessage() + "; the client keeps the previous credentials");
      }
      hasWarned = true;
    }
  }

  private void load() {
    Map<Path, String> texts = new HashMap<>();
    files.forEach(file -> texts.put(file, read(file)));
    hasWarned = false;
    if (texts.equals(seen)) {
      return;
    }
    seen = texts;
    try {
      credential = decode.apply(texts);
    } catch (IllegalArgumentException error) {
      throw new IllegalArgumentException("cannot use " + files + ": " + error.getMessage(), error);
    }
  }

  /** Windows PowerShell writes UTF-16 or UTF-8, each with a byte order mark. */
  private static String read(Path file) {
    try {
      byte[] bytes = Files.readAllBytes(file);
      boolean isUtf16 = bytes.length > 0 && bytes[0] == (byte) 0xff;
      return new String(bytes, isUtf16 ? UTF_16LE : UTF_8).replace("\ufeff", "");
    } catch (IOException error) {
      // The JDK's error quotes the path.
      if (file.toString().contains("-----BEGIN") || file.toString().startsWith("eyJ")) {
        throw new IllegalArgumentException(
            "a key, certificate or token was given in place of a file name");
      }
      throw new IllegalArgumentException(
          "cannot read " + file + ": check its path and permissions", error);
    }
  }
}
