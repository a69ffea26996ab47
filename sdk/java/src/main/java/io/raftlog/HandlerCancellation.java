package io.raftlog;

/**
 * Interrupts the thread of a lease, but only while that runs a handler: afterwards the thread
 * serves other tasks of its executor.
 */
final class HandlerCancellation {
  private volatile boolean isCancelled;

  /** Null outside a handler. */
  private Thread thread;

  boolean isCancelled() {
    return isCancelled;
  }

  synchronized void cancel() {
    isCancelled = true;
    if (thread != null) {
      thread.interrupt();
    }
  }

  /**
   * Calls the handler, unless it is already cancelled. A handler may obey a cancellation or another
   * interrupt by returning, so this throws then.
   */
  void run(DeliveryHandler handler, Delivery delivery) throws Exception {
    setThread(Thread.currentThread());
    try {
      if (isCancelled) {
        throw new InterruptedException();
      }
      handler.handle(delivery);
      if ((isCancelled || Thread.currentThread().isInterrupted()) && !delivery.isMarkedDone()) {
        throw new InterruptedException("the handler has returned after an interrupt");
      }
    } finally {
      setThread(null);
      if (isCancelled) {
        Thread.interrupted();
      }
    }
  }

  private synchronized void setThread(Thread running) {
    thread = running;
  }
}
