package io.raftlog;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/** Logs each kind of warning at a bounded rate. A line says how many were omitted before it. */
final class WorkerLog {
  /** The limit of one kind. Pure; times are in milliseconds. */
  static final class LineBudget {
    private static final int LINES_PER_PERIOD = 10;
    private static final long PERIOD = 10_000;

    private long periodEnds = Long.MIN_VALUE;
    private int lines;
    private long omitted;

    synchronized Optional<String> admit(String line, long now) {
      if (now >= periodEnds) {
        periodEnds = now + PERIOD;
        lines = 0;
      }
      if (lines == LINES_PER_PERIOD) {
        omitted++;
        return Optional.empty();
      }
      String suffix = omitted == 0 ? "" : " (" + omitted + " such lines were omitted)";
      lines++;
      omitted = 0;
      return Optional.of(line + suffix);
    }
  }

  private final Map<WorkerWarning, LineBudget> budgets = new ConcurrentHashMap<>();
  private final System.Logger logger;
  private final String consumer;

  WorkerLog(System.Logger logger, String consumer) {
    this.logger = logger;
    this.consumer = consumer;
  }

  void warn(WorkerWarning warning, String detail) {
    warn(warning, detail, null);
  }

  void warn(WorkerWarning warning, String detail, Throwable thrown) {
    LineBudget budget = budgets.computeIfAbsent(warning, kind -> new LineBudget());
    budget
        .admit(warning.line(consumer, detail), ClockReading.now().monotonic())
        .ifPresent(line -> log(System.Logger.Level.WARNING, line, thrown));
  }

  /** Nobody may be waiting for the worker, so its end must not be silent. */
  void ended(Throwable failure) {
    log(System.Logger.Level.ERROR, "the worker of consumer " + consumer + " has ended", failure);
  }

  private void log(System.Logger.Level level, String line, Throwable thrown) {
    try {
      logger.log(level, line, thrown);
    } catch (RuntimeException | Error ignored) {
      // A logger that cannot print a handler's exception must not end the worker.
    }
  }
}
