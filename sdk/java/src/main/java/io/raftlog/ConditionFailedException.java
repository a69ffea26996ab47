package io.raftlog;

/** A subject has changed, so nothing was appended. Read it again, and decide again. */
public final class ConditionFailedException extends AppendException {
  private static final long serialVersionUID = 1;

  ConditionFailedException(RaftlogException error, String idempotencyKey) {
    super(error, Outcome.NOT_APPENDED, idempotencyKey);
  }

  /** Returns the subject that has changed. */
  public String subject() {
    return details().getOrDefault("subject", "");
  }

  /** Returns the index of an operation that has changed it. */
  public long index() {
    return number("index");
  }
}
