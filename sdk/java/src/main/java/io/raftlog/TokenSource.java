package io.raftlog;

import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Gets a valid token from the application's supplier. */
final class TokenSource {
  /**
   * A supplier that hangs and ignores interrupts would otherwise keep a thread of every attempt.
   */
  static final int CONCURRENT_CALLS_MAX = 128;

  private static final Pattern TOKEN = Pattern.compile("[!-~]+");

  private final Semaphore slots = new Semaphore(CONCURRENT_CALLS_MAX);
  private final Supplier<String> supplier;

  TokenSource(Supplier<String> supplier) {
    this.supplier = supplier;
  }

  String get() throws InterruptedException {
    slots.acquire();
    try {
      return checkToken(supplier.get());
    } catch (RuntimeException error) {
      throw new Failure("there is no usable token: " + error, "", Map.of(), error);
    } finally {
      slots.release();
    }
  }

  /** Its error does not quote the token. */
  static String checkToken(String text) {
    String token = Objects.toString(text, "").strip();
    if (!TOKEN.matcher(token).matches()) {
      throw new IllegalArgumentException("the token is empty, or has invalid characters");
    }
    return token;
  }
}
