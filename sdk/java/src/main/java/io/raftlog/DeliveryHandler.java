package io.raftlog;

/**
 * Handles the operations of a consumer. Calls for different subjects run at the same time, and
 * those for one subject in order.
 */
@FunctionalInterface
public interface DeliveryHandler {
  /**
   * Handles one operation. A return acknowledges it, so a handler that is interrupted before its
   * work is done has to throw.
   *
   * @param delivery the operation and its attempt
   * @throws Exception to get the operation again after a backoff. {@link ParkException}, {@link
   *     RetryAfterException} and {@link PostponeException} choose another outcome, also as the
   *     cause of another exception
   */
  void handle(Delivery delivery) throws Exception;
}
