package io.raftlog;

/**
 * Handles the operations of a consumer. Calls for different subjects run at the same time, and
 * those for one subject in order.
 */
@FunctionalInterface
public interface DeliveryHandler {
  /**
   * Handles one operation. A return acknowledges it, unless the handler was cancelled or
   * interrupted and has not called {@link Delivery#markDone}.
   *
   * @param delivery the operation and its attempt
   * @throws Exception to get the operation again after a backoff. {@link ParkException}, {@link
   *     RetryAfterException} and {@link PostponeException} choose another outcome, also as the
   *     cause of another exception
   */
  void handle(Delivery delivery) throws Exception;
}
