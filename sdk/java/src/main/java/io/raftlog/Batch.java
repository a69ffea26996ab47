package io.raftlog;

import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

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
  /** The ID of an event is a token with the index in hex, or the index itself. */
  private static final Pattern INDEX =
      Pattern.compile("[12]\\.\\p{XDigit}{16}(\\p{XDigit}{16})|(\\d{1,18})");

  /** Copies the list. */
  public Batch {
    operations = List.copyOf(operations);
  }

  /** Returns the index up to which the watch has returned all selected operations. */
  public long searchedThrough() {
    Matcher id = INDEX.matcher(resumeToken);
    if (!id.lookingAt()) {
      return 0;
    }
    return id.group(1) != null
        ? Long.parseUnsignedLong(id.group(1), 16)
        : Long.parseLong(id.group(2));
  }
}
