package io.raftlog;

import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Consumer;

/**
 * Shares the core between threads, and gives it the time. A monitor would pin virtual threads
 * before JDK 24, so this has a lock.
 */
final class SharedWorkerCore {
  /** A worker with leases checks their timeouts at this interval. */
  private static final long TICK_MILLISECONDS = 50;

  private final Lock lock = new ReentrantLock();
  private final Condition changed = lock.newCondition();
  private final WorkerCore core;

  SharedWorkerCore(WorkerCore core) {
    this.core = core;
  }

  /** Makes a call whose effects can wait for the next tick. */
  <T> T get(BiFunction<WorkerCore, ClockReading, T> call) {
    lock.lock();
    try {
      return call.apply(core, ClockReading.now());
    } finally {
      lock.unlock();
    }
  }

  /** Records an event that has no effect of its own. */
  void updateQuietly(Consumer<WorkerCore> event) {
    lock.lock();
    try {
      event.accept(core);
    } finally {
      lock.unlock();
    }
  }

  void update(BiConsumer<WorkerCore, ClockReading> event) {
    lock.lock();
    try {
      event.accept(core, ClockReading.now());
      changed.signal();
    } finally {
      lock.unlock();
    }
  }

  List<WorkerEffect> awaitEffects() {
    lock.lock();
    try {
      while (true) {
        List<WorkerEffect> effects = core.poll(ClockReading.now());
        if (!effects.isEmpty()) {
          return effects;
        }
        try {
          changed.await(core.isIdle() ? Long.MAX_VALUE : TICK_MILLISECONDS, TimeUnit.MILLISECONDS);
        } catch (InterruptedException stop) {
          core.stop(ClockReading.now());
        }
      }
    } finally {
      lock.unlock();
    }
  }
}
