package io.raftlog;

/** A condition does not hold, so nothing was appended. Read again, and decide again. */
public final class ConditionFailedException extends AppendException {
  private static final long serialVersionUID = 1;

  ConditionFailedException(RaftlogException error, String idempotencyKey) {
    super(error, Outcome.NOT_APPENDED, idempotencyKey);
  }

  /** Returns the subject of the operation at {@link #index}, which may be empty. */
  public String subject() {
    return details().getOrDefault("subject", "");
  }

  /** Returns the index of an operation that has made the condition fail. */
  public long index() {
    return number("index");
  }
}
