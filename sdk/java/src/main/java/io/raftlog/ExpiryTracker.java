package io.raftlog;

/**
 * The expired operations that a call passes over. Version 0.4.0 rejects the parameters, so each is
 * sent only once something has expired.
 */
final class ExpiryTracker {
  long through;
  long checksum;
  private final boolean maySkip;
  private boolean isSkipping;

  ExpiryTracker(Selection selection) {
    through = selection.expiredThrough;
    checksum = selection.expiryChecksum;
    maySkip = selection.skipsExpired;
  }

  Request addTo(Request request) {
    return request
        .query("expired_through", through == 0 ? null : through)
        .query("expiry_checksum", checksum == 0 ? null : checksum)
        .query("skip_expired", isSkipping ? true : null);
  }

  void observe(long seenThrough, long seenChecksum) {
    through = Math.max(through, seenThrough);
    checksum = Math.max(checksum, seenChecksum);
  }

  /** Returns whether to repeat a request that was rejected at expired operations. */
  boolean beginSkipping() {
    boolean begins = maySkip && !isSkipping;
    isSkipping = maySkip;
    return begins;
  }
}
