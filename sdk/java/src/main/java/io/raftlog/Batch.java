package io.raftlog;

import java.util.List;

/**
 * The operations of a watch that have arrived together.
 *
 * @param operations the operations, or none if the batch only reports progress
 * @param resumeToken continues after this batch, also in another process
 * @param expiredThrough as in {@link History}
 * @param expiryChecksum as in {@link History}
 */
public record Batch(
    List<Operation> operations, String resumeToken, long expiredThrough, long expiryChecksum) {
  /** Copies the list. */
  public Batch {
    operations = List.copyOf(operations);
  }
}
