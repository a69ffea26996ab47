package io.raftlog;

import java.util.List;

/**
 * A lease as the cluster gave it. The timeout is in milliseconds, and the bytes are about its size
 * in the response.
 */
record Lease(
    String token,
    String subject,
    int attempt,
    int postponements,
    long timeout,
    List<Entry> operations,
    long bytes) {
  record Entry(String id, Operation operation) {}

  /**
   * A lease is extended this many times within its timeout, so that one lost extension does not end
   * it.
   */
  static final int EXTENSIONS_PER_TIMEOUT = 3;

  private static final double USABLE_PART_OF_TIMEOUT = 0.9;

  long extensionInterval() {
    return timeout / EXTENSIONS_PER_TIMEOUT;
  }

  /**
   * A handler is cancelled after this time without an extension. The rest of the timeout is its
   * time to stop.
   */
  long usableTime() {
    return (long) (timeout * USABLE_PART_OF_TIMEOUT);
  }
}
