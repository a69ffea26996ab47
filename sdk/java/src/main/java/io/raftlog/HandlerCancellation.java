package io.raftlog;

import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Interrupts the thread of a lease, but only while that runs a handler: afterwards the thread
 * serves other tasks of its executor.
 */
final class HandlerCancellation {
  private final Lock lock = new ReentrantLock();
  private volatile boolean isCancelled;

  /** Null outside a handler. */
  private Thread thread;

  boolean isCancelled() {
    return isCancelled;
  }

  void cancel() {
    lock.lock();
    try {
      isCancelled = true;
      if (thread != null) {
        thread.interrupt();
      }
    } finally {
      lock.unlock();
    }
  }

  /** Calls the handler, unless it is already cancelled. */
  void run(DeliveryHandler handler, Delivery delivery) throws Exception {
    setThread(Thread.currentThread());
    try {
      if (isCancelled) {
        throw new InterruptedException();
      }
      handler.handle(delivery);
    } finally {
      setThread(null);
      if (isCancelled) {
        Thread.interrupted();
      }
    }
  }

  private void setThread(Thread running) {
    lock.lock();
    try {
      thread = running;
    } finally {
      lock.unlock();
    }
  }
}
