package io.raftlog;

import java.time.Duration;
import java.util.Objects;

/**
 * A handler throws this to fail its attempt, and to wait for a delay of its choice instead of the
 * backoff.
 */
public class RetryAfterException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  /** The wait before the next attempt. */
  private final Duration delay;

  /**
   * Fails the attempt. The queue waits for the delay, but at most an hour, and shows the message as
   * its error.
   */
  public RetryAfterException(Duration delay, String message) {
    this(delay, message, null);
  }

  /** Fails the attempt because of another exception. */
  public RetryAfterException(Duration delay, String message, Throwable cause) {
    super(message, cause);
    this.delay = Objects.requireNonNull(delay, "delay");
  }

  /** Returns the wait before the next attempt. */
  public final Duration delay() {
    return delay;
  }
}
