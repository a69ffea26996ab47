package io.raftlog;

/** An append has failed. Its {@link #outcome} says whether the operations are in the log. */
public class AppendException extends RaftlogException {
  private static final long serialVersionUID = 1;

  /** The effect of a failed append. */
  public enum Outcome {
    /** The operations are not in the log, and this call will not put them there. */
    NOT_APPENDED("nothing was appended"),
    /** The operations may be in the log. Repeat the append only with the same key. */
    UNKNOWN("it may have been appended, so repeat it only with the same idempotencyKey()"),
    /** Only the wait for execution has failed. The details have {@code first_index}. */
    APPENDED("it is committed, so do not append it again");

    private final String advice;

    Outcome(String advice) {
      this.advice = advice;
    }
  }

  private final Outcome outcome;
  private final String idempotencyKey;

  AppendException(RaftlogException error, Outcome outcome, String idempotencyKey) {
    super(
        error.getMessage() + "; " + outcome.advice,
        error.reason(),
        error.details(),
        error.getCause());
    this.outcome = outcome;
    this.idempotencyKey = idempotencyKey;
  }

  /** Returns whether the operations are in the log. */
  public Outcome outcome() {
    return outcome;
  }

  /**
   * Returns the key with which it is safe to repeat the append. Unless you have chosen it, only
   * this SDK and that for TypeScript know it.
   */
  public String idempotencyKey() {
    return idempotencyKey;
  }
}
