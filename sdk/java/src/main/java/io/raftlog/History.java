package io.raftlog;

import java.util.List;

/**
 * The result of a read.
 *
 * @param operations the selected operations, in the order of the log
 * @param searchedThrough the index for {@link Append.Builder#unchangedSince}
 * @param expiredThrough the index up to which operations may be missing because they have expired,
 *     or 0
 * @param expiryChecksum the second value for {@link Selection.Builder#expiredThrough}
 */
public record History(
    List<Operation> operations, long searchedThrough, long expiredThrough, long expiryChecksum) {
  /** Copies the list. */
  public History {
    operations = List.copyOf(operations);
  }
}
