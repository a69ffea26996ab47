package io.raftlog;

/** The expired operations that a call passes over. */
final class ExpiryTracker {
  long through;
  long checksum;
  private final boolean skipsExpired;

  ExpiryTracker(Selection selection) {
    through = selection.expiredThrough;
    checksum = selection.expiryChecksum;
    skipsExpired = selection.skipsExpired;
  }

  Request addTo(Request request) {
    return request
        .query("expired_through", through == 0 ? null : through)
        .query("expiry_checksum", checksum == 0 ? null : checksum)
        .query("skip_expired", skipsExpired ? true : null);
  }

  void observe(long seenThrough, long seenChecksum) {
    through = Math.max(through, seenThrough);
    checksum = Math.max(checksum, seenChecksum);
  }
}
