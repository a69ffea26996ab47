package io.raftlog;

/**
 * A handler throws this to stop the queue of its subject, until somebody retries or drops the
 * operation.
 */
public class ParkException extends RuntimeException {
  private static final long serialVersionUID = 1L;

  /** Parks the queue, which shows the message as its error. */
  public ParkException(String message) {
    super(message);
  }

  /** Parks the queue because of another exception. */
  public ParkException(String message, Throwable cause) {
    super(message, cause);
  }
}
