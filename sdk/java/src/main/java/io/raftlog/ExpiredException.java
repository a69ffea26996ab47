package io.raftlog;

/** A call needs operations that have expired. See {@link Selection.Builder#skipExpired}. */
public final class ExpiredException extends RaftlogException {
  private static final long serialVersionUID = 1;

  ExpiredException(String message, Failure failure) {
    super(message, failure.reason(), failure.details(), null);
  }

  /** Returns the last of them. Earlier operations of other subjects may be kept. */
  public long expiredThrough() {
    return number("expired_through");
  }
}
