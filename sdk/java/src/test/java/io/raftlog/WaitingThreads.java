package io.raftlog;

import java.util.stream.Stream;

final class WaitingThreads {
  private WaitingThreads() {}

  /** Interrupts the thread once it is in a method of this class, and waits for its end. */
  static void interruptAndJoin(Thread thread, Class<?> place) throws InterruptedException {
    while (Stream.of(thread.getStackTrace())
        .noneMatch(frame -> frame.getClassName().equals(place.getName()))) {
      thread.join(1);
    }
    thread.interrupt();
    thread.join();
  }
}
