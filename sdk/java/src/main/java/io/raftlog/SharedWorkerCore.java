package io.raftlog;

import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Consumer;

/** Shares the core between threads, and gives it the time. */
final class SharedWorkerCore {
  /** A worker with leases checks their timeouts at this interval. */
  private static final long TICK_MILLISECONDS = 50;

  private final Lock lock = new ReentrantLock();
  private final Semaphore changes = new Semaphore(0);
  private final WorkerCore core;

  SharedWorkerCore(WorkerCore core) {
    this.core = core;
  }

  /** Makes a call whose effects can wait for the next tick. */
  <T> T get(BiFunction<WorkerCore, ClockReading, T> call) {
    acquireLock();
    try {
      return call.apply(core, ClockReading.now());
    } finally {
      lock.unlock();
    }
  }

  /** Records an event that has no effect of its own. */
  void updateQuietly(Consumer<WorkerCore> event) {
    acquireLock();
    try {
      event.accept(core);
    } finally {
      lock.unlock();
    }
  }

  void update(BiConsumer<WorkerCore, ClockReading> event) {
    acquireLock();
    try {
      event.accept(core, ClockReading.now());
      changes.release();
    } finally {
      lock.unlock();
    }
  }

  /** The look runs before each poll, without the lock. */
  List<WorkerEffect> awaitEffects(Runnable look) {
    while (true) {
      look.run();
      changes.drainPermits();
      boolean isIdle;
      acquireLock();
      try {
        List<WorkerEffect> effects = core.poll(ClockReading.now());
        if (!effects.isEmpty()) {
          return effects;
        }
        isIdle = core.isIdle();
      } finally {
        lock.unlock();
      }
      try {
        changes.tryAcquire(isIdle ? Long.MAX_VALUE : TICK_MILLISECONDS, TimeUnit.MILLISECONDS);
      } catch (InterruptedException stop) {
        update(WorkerCore::stop);
      }
    }
  }

  /**
   * While handlers occupy all carriers, a virtual thread in the lock's queue blocks all behind it,
   * and so the extensions. A new attempt passes that queue, which a monitor does not allow.
   */
  private void acquireLock() {
    boolean isInterrupted = false;
    boolean isLocked = false;
    while (!isLocked) {
      try {
        isLocked = lock.tryLock(TICK_MILLISECONDS, TimeUnit.MILLISECONDS);
      } catch (InterruptedException deferred) {
        isInterrupted = true;
      }
    }
    if (isInterrupted) {
      Thread.currentThread().interrupt();
    }
  }
}
