package io.raftlog;

import java.util.ArrayList;
import java.util.List;
import java.util.NavigableMap;
import java.util.TreeMap;

/**
 * Decides when a worker gives its executor a task. Pure; times are in milliseconds.
 *
 * <p>A task belongs to no lease: it takes the oldest that is ready when it begins. So an executor
 * may delay, reject or discard any task.
 */
final class ExecutorTaskLedger {
  private static final long REJECTION_PAUSE = 20;
  private static final long PATIENCE_AT_FIRST = 1_000;
  private static final long PATIENCE_MAX = 60_000;

  /** An executor that has begun none of so many tasks gets no more. */
  private static final int WAITING_MAX = 4_096;

  /**
   * A probe is an extra task, which finds out whether the executor has discarded the tasks before
   * it.
   */
  private enum Purpose {
    LEASE,
    PROBE
  }

  private record WaitingTask(Purpose purpose, long submitted) {}

  private final NavigableMap<Long, WaitingTask> waiting = new TreeMap<>();
  private long lastNumber;
  private long pausedUntil = Long.MIN_VALUE;
  private long lastProbe = Long.MIN_VALUE;
  private long patience = PATIENCE_AT_FIRST;

  /** Returns the numbers of the tasks to submit, so that as many wait as are wanted. */
  List<Long> due(int wanted, long now) {
    List<Long> numbers = new ArrayList<>();
    if (wanted == 0 || now < pausedUntil) {
      return numbers;
    }
    while (waiting.size() < wanted) {
      numbers.add(add(Purpose.LEASE, now));
    }
    long waitsSince = Math.max(waiting.firstEntry().getValue().submitted(), lastProbe);
    if (now - waitsSince >= patience && waiting.size() < WAITING_MAX) {
      lastProbe = now;
      patience = Math.min(2 * patience, PATIENCE_MAX);
      numbers.add(add(Purpose.PROBE, now));
    }
    return numbers;
  }

  private long add(Purpose purpose, long now) {
    lastNumber++;
    waiting.put(lastNumber, new WaitingTask(purpose, now));
    return lastNumber;
  }

  void began(long number) {
    WaitingTask task = waiting.remove(number);
    if (task != null && task.purpose() == Purpose.PROBE) {
      waiting.headMap(number).clear();
      patience = PATIENCE_AT_FIRST;
    }
  }

  void rejected(long number, long now) {
    waiting.remove(number);
    pausedUntil = now + REJECTION_PAUSE;
  }

  /** A task has ended, so the executor probably has room again. */
  void threadFreed() {
    pausedUntil = Long.MIN_VALUE;
  }
}
