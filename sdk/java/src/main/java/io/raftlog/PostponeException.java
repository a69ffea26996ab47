package io.raftlog;

import java.time.Duration;
import java.util.Objects;

/**
 * A handler throws this to get its operation again later. That counts no attempt, and causes no
 * warning or alert.
 */
public class PostponeException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  /** The wait before the next delivery. */
  private final Duration delay;

  /** Makes the queue wait for the delay, but at most 24 hours. */
  public PostponeException(Duration delay) {
    this(delay, null);
  }

  /** Makes the queue wait, and show the message meanwhile. */
  public PostponeException(Duration delay, String message) {
    super(message);
    this.delay = Objects.requireNonNull(delay, "delay");
  }

  /** Returns the wait before the next delivery. */
  public final Duration delay() {
    return delay;
  }
}
