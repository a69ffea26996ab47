package io.raftlog;

import java.util.Set;
import java.util.stream.Stream;

/** Tells about the end of the JVM, whose shutdown hooks often stop the workers. */
final class JvmShutdown {
  private static final Thread NO_HOOK = new Thread(null, null, "raftlog-no-hook", 0, false);

  private JvmShutdown() {}

  static boolean hasBegun() {
    try {
      Runtime.getRuntime().removeShutdownHook(NO_HOOK);
      return false;
    } catch (IllegalStateException inProgress) {
      return true;
    }
  }

  /**
   * Whether a thread is in System.exit, once the shutdown has begun. After a signal, none is. Only
   * platform threads are listed, so a shutdown that none of them runs comes from a virtual one.
   */
  static boolean isExitWaiting() {
    Set<Thread> threads = Thread.getAllStackTraces().keySet();
    return threads.stream().anyMatch(JvmShutdown::isInExit)
        || threads.stream().noneMatch(thread -> isIn(thread, "java.lang.Shutdown", "runHooks"));
  }

  /** Such a thread waits for the shutdown hooks, ignores interrupts, and never returns. */
  static boolean isInExit(Thread thread) {
    return isIn(thread, Runtime.class.getName(), "exit");
  }

  private static boolean isIn(Thread thread, String type, String method) {
    return Stream.of(thread.getStackTrace())
        .anyMatch(
            frame -> frame.getClassName().equals(type) && frame.getMethodName().equals(method));
  }
}
