package io.raftlog;

import java.util.Objects;

/** One attempt to handle an operation. */
public final class Delivery {
  private final Operation operation;
  private final String id;
  private final int attempt;
  private final int postponements;
  private final HandlerCancellation cancellation;
  private volatile boolean isMarkedDone;

  Delivery(
      Operation operation,
      String id,
      int attempt,
      int postponements,
      HandlerCancellation cancellation) {
    this.operation = Objects.requireNonNull(operation, "operation");
    this.id = Objects.requireNonNull(id, "id");
    this.attempt = attempt;
    this.postponements = postponements;
    this.cancellation = cancellation;
  }

  /** Makes a delivery for the unit test of a handler. It is never cancelled. */
  public static Delivery of(Operation operation, String id, int attempt, int postponements) {
    return new Delivery(operation, id, attempt, postponements, new HandlerCancellation());
  }

  /** Returns the operation. */
  public Operation operation() {
    return operation;
  }

  /** Returns the key for deduplication. It is the same in every attempt, and after a restore. */
  public String id() {
    return id;
  }

  /**
   * Returns 1, and one more for each failure. An operation can also come again as attempt 1, as
   * after a change of leader.
   */
  public int attempt() {
    return attempt;
  }

  /** Returns the number of times that this operation was postponed. */
  public int postponements() {
    return postponements;
  }

  /**
   * Returns whether the lease is lost, or the time to drain has passed. The worker then also
   * interrupts the handler. The operation comes again, also if the handler returns, unless it calls
   * {@link #markDone}.
   */
  public boolean isCancelled() {
    return cancellation.isCancelled();
  }

  /**
   * Says that the work is done, so that the operation does not come again if the handler is
   * cancelled, before or after this call.
   */
  public void markDone() {
    isMarkedDone = true;
  }

  boolean isMarkedDone() {
    return isMarkedDone;
  }

  @Override
  public String toString() {
    return "Delivery[id=%s, subject=%s, attempt=%s]".formatted(id, operation.subject(), attempt);
  }
}
