package io.raftlog;

import io.raftlog.HeldLease.Phase;
import io.raftlog.WorkerEffect.Acknowledge;
import io.raftlog.WorkerEffect.Acknowledgement;
import io.raftlog.WorkerEffect.PullKind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;

/**
 * The rules of a worker. Pure: it has no thread, clock or connection, and {@link #poll} returns its
 * effects. Times are in milliseconds.
 *
 * <p>At most one waiting pull and one request with acknowledgements are in flight. A lease takes a
 * slot until its outcome is in a request, so a worker that cannot acknowledge stops pulling.
 */
final class WorkerCore {
  /**
   * Every attempt has a new number. So the cluster releases the leases of responses that never
   * arrived.
   */
  record PullAttempt(
      long number, long lastAnswered, PullSizer.Size size, long slack, ClockReading sent) {}

  private static final long LAST_ACKNOWLEDGEMENTS_WAIT = 5_000;

  /**
   * After a call of System.exit, a cancelled handler gets this time. It may wait for the thread of
   * that call, which waits for this worker.
   */
  private static final long CANCELLED_WAIT_AT_EXIT = 3_000;

  /** With the longest errors, a request stays below 1 MiB. */
  private static final int OUTCOMES_PER_REQUEST_MAX = 256;

  private final int concurrency;
  private final long drain;
  private final PullSizer sizer;
  private final ExecutorTaskLedger tasks = new ExecutorTaskLedger();
  private final LeaseStartPacer pacer = new LeaseStartPacer();
  private final Set<HeldLease> leases = new LinkedHashSet<>();
  private final Set<String> runningSubjects = new HashSet<>();

  /**
   * A lost lease gets here only when its handler has ended: until then, the cluster keeps the queue
   * from this worker.
   */
  private final List<Acknowledgement> outcomes = new ArrayList<>();

  private final Set<PullKind> pulls = new HashSet<>();
  private final List<WorkerEffect> effects = new ArrayList<>();
  private long attemptTimeout = Long.MAX_VALUE;
  private long pullNumber;
  private long lastAnswered;
  private boolean isDeclared;
  private boolean isAcknowledging;

  /** A lease has waited for a thread in vain, and no task has begun since. */
  private boolean isExecutorBusy;

  private boolean hasFailed;
  private boolean isExitWaiting;
  private boolean isDrained;

  /** Null until the stop. */
  private ClockReading stopped;

  /** The time of the stop, or of a later outcome or response. */
  private ClockReading lastActivity;

  WorkerCore(int concurrency, int leaseOperations, long drain) {
    this.concurrency = concurrency;
    this.drain = drain;
    sizer = new PullSizer(leaseOperations);
  }

  void declared(Optional<Duration> attemptLimit) {
    isDeclared = true;
    attemptTimeout = attemptLimit.map(Duration::toMillis).orElse(Long.MAX_VALUE);
  }

  void setRate(Optional<String> maxRate) {
    pacer.setRate(maxRate);
  }

  void exitBegan() {
    isExitWaiting = true;
  }

  void stop(ClockReading now) {
    if (stopped != null) {
      return;
    }
    stopped = now;
    lastActivity = now;
    if (lastAnswered < pullNumber) {
      startPull(PullKind.CLOSING);
    }
  }

  /** Stops without the time to drain. */
  void fail(ClockReading now) {
    hasFailed = true;
    stop(now);
  }

  /** An idle worker needs no poll before its next event. */
  boolean isIdle() {
    return leases.isEmpty()
        && stopped == null
        && !isExecutorBusy
        && !(isDeclared && pulls.isEmpty());
  }

  List<WorkerEffect> poll(ClockReading now) {
    endDrainIfDue(now);
    for (HeldLease held : List.copyOf(leases)) {
      review(held, now);
    }
    acknowledgeIfDue(now);
    if (stopped == null) {
      submitTasks(now);
      pullIfDue(now);
    } else {
      finishIfDue(now);
    }
    List<WorkerEffect> due = List.copyOf(effects);
    effects.clear();
    return due;
  }

  private void endDrainIfDue(ClockReading now) {
    if (isDrained || stopped == null || !(hasFailed || now.since(stopped) >= drain)) {
      return;
    }
    isDrained = true;
    if (!hasFailed
        && leases.stream()
            .anyMatch(held -> held.phase == Phase.RUNNING && held.cancelled == null)) {
      effects.add(new WorkerEffect.Warn(WorkerWarning.CANCELLED_BY_STOP, ""));
    }
  }

  private void review(HeldLease held, ClockReading now) {
    // Another worker may get its operations soon. The wall clock is left out, because a step of it
    // must not cancel a handler.
    if (held.phase != Phase.UNCONFIRMED && now.since(held.renewed) >= held.lease.usableTime()) {
      lose(held);
    }
    if (held.phase == Phase.RUNNING) {
      reviewHandler(held, now);
    } else if (held.isLost || stopped != null) {
      end(held, LeaseOutcome.RELEASE, now);
    } else if (held.phase == Phase.CONFIRMED && !runningSubjects.contains(held.lease.subject())) {
      held.enter(Phase.READY, now);
    } else if (held.phase == Phase.READY && hasWaitedTooLong(held, now)) {
      isExecutorBusy = true;
      effects.add(new WorkerEffect.Warn(WorkerWarning.BUSY_EXECUTOR, held.lease.subject()));
      end(held, LeaseOutcome.RELEASE, now);
    }
  }

  private void reviewHandler(HeldLease held, ClockReading now) {
    if (held.cancelled == null) {
      if (held.isLost || isDrained) {
        held.cancelled = now;
        effects.add(new WorkerEffect.CancelHandler(held));
      }
    } else if (isExitWaiting && isDrained && now.since(held.cancelled) >= CANCELLED_WAIT_AT_EXIT) {
      effects.add(new WorkerEffect.Warn(WorkerWarning.ABANDONED_HANDLER, held.lease.subject()));
      // This reports the progress. After a release, another worker could run beside the handler.
      end(held, LeaseOutcome.EXTEND, now);
    }
  }

  /** Other workers may be idle, and the wait must not count as an attempt that hangs. */
  private boolean hasWaitedTooLong(HeldLease held, ClockReading now) {
    return now.since(held.phaseBegan)
        >= Math.min(held.lease.timeout(), attemptTimeout) / Lease.EXTENSIONS_PER_TIMEOUT;
  }

  private void lose(HeldLease held) {
    if (!held.isLost) {
      held.isLost = true;
      effects.add(new WorkerEffect.Warn(WorkerWarning.LOST_LEASE, held.lease.subject()));
    }
  }

  private void end(HeldLease held, LeaseOutcome outcome, ClockReading now) {
    leases.remove(held);
    outcomes.add(new Acknowledgement(held, held.doneThrough(), outcome));
    lastActivity = now;
  }

  private void finishIfDue(ClockReading now) {
    if (!leases.isEmpty()) {
      return;
    }
    if (isAcknowledging) {
      if (now.since(lastActivity) >= LAST_ACKNOWLEDGEMENTS_WAIT) {
        effects.add(new WorkerEffect.Warn(WorkerWarning.UNCONFIRMED_STOP, ""));
        effects.add(new WorkerEffect.Finish());
      }
    } else if (!pulls.contains(PullKind.CLOSING)) {
      effects.add(new WorkerEffect.Finish());
    }
  }

  private int freeSlots() {
    return concurrency - leases.size() - outcomes.size();
  }

  private void pullIfDue(ClockReading now) {
    if (isDeclared
        && pulls.isEmpty()
        && !isExecutorBusy
        && freeSlots() > 0
        && pacer.mayPull(leases, now)) {
      startPull(PullKind.WAITING);
    }
  }

  private void startPull(PullKind kind) {
    pulls.add(kind);
    effects.add(new WorkerEffect.Pull(kind));
  }

  /** Returns nothing if the pull has to end, because the worker stops. */
  Optional<PullAttempt> beginPullAttempt(PullKind kind, ClockReading now) {
    if (kind == PullKind.WAITING && stopped != null) {
      return Optional.empty();
    }
    pullNumber++;
    PullSizer.Size size =
        kind == PullKind.CLOSING ? new PullSizer.Size(1, 1) : sizer.fit(freeSlots());
    return Optional.of(new PullAttempt(pullNumber, lastAnswered, size, sizer.slack(), now));
  }

  long pullSlack() {
    return sizer.slack();
  }

  void pullMissed(PullAttempt attempt, long wait, ClockReading now) {
    sizer.responseMissed(now.since(attempt.sent()), wait);
  }

  void pulled(PullAttempt attempt, List<Lease> pulled, ClockReading now) {
    lastAnswered = Math.max(lastAnswered, attempt.number());
    sizer.responseArrived(pulled, now.since(attempt.sent()));
    Set<String> subjects = new HashSet<>(pulled.stream().map(Lease::subject).toList());
    // A queue has one lease at a time.
    leases.stream()
        .filter(earlier -> subjects.contains(earlier.lease.subject()))
        .forEach(this::lose);
    pulled.forEach(lease -> leases.add(new HeldLease(lease, attempt.sent(), now)));
  }

  void pullEnded(PullKind kind, ClockReading now) {
    pulls.remove(kind);
    lastActivity = now;
  }

  private void acknowledgeIfDue(ClockReading now) {
    if (isAcknowledging) {
      return;
    }
    List<Acknowledgement> ended =
        outcomes.subList(0, Math.min(outcomes.size(), OUTCOMES_PER_REQUEST_MAX));
    List<Acknowledgement> due = new ArrayList<>(ended);
    ended.clear();
    for (HeldLease held : leases) {
      if (held.needsExtension(now)) {
        due.add(new Acknowledgement(held, held.doneThrough(), LeaseOutcome.EXTEND));
      }
    }
    if (!due.isEmpty()) {
      isAcknowledging = true;
      effects.add(new Acknowledge(due, now));
    }
  }

  void acknowledged(Acknowledge request, Predicate<String> isTokenLost, ClockReading now) {
    isAcknowledging = false;
    lastActivity = now;
    for (Acknowledgement acknowledgement : request.acknowledgements()) {
      HeldLease held = acknowledgement.held();
      held.renewed = request.sent();
      if (held.phase == Phase.UNCONFIRMED) {
        held.enter(Phase.CONFIRMED, now);
      }
      // Nothing is repeated for a lease that has ended without a handler.
      if (isTokenLost.test(held.lease.token())
          && (held.phase == Phase.RUNNING || leases.contains(held))) {
        lose(held);
      }
    }
  }

  private void submitTasks(ClockReading now) {
    int ready = (int) leases.stream().filter(held -> held.phase == Phase.READY).count();
    // Only a task that begins can show that a busy executor has room again.
    int wanted = Math.max(ready, isExecutorBusy ? 1 : 0);
    tasks
        .due(wanted, now.monotonic())
        .forEach(number -> effects.add(new WorkerEffect.SubmitTask(number)));
  }

  void taskRejected(long number, ClockReading now) {
    tasks.rejected(number, now.monotonic());
  }

  /**
   * Returns the lease for a task that has got a thread. The task then has to call {@link
   * #taskEnded}.
   */
  Optional<HeldLease> taskBegan(long number, ClockReading now) {
    tasks.began(number);
    isExecutorBusy = false;
    Optional<HeldLease> oldest =
        leases.stream().filter(held -> held.phase == Phase.READY).findFirst();
    oldest.ifPresent(held -> {
      pacer.leaseBegan(now.since(held.phaseBegan), now.monotonic());
      held.enter(Phase.RUNNING, now);
      runningSubjects.add(held.lease.subject());
    });
    return oldest;
  }

  /** Returns whether the handler may get the next operation of this lease. */
  boolean mayDeliver(HeldLease held, ClockReading now) {
    boolean isUsedUp =
        held.left() == 0
            || (held.done > 0 && now.since(held.phaseBegan) >= PullSizer.LEASE_USE_MAX);
    // The process may have been suspended since the last poll.
    boolean mayExpire = now.sinceOnEitherClock(held.renewed) >= held.lease.usableTime();
    return !isUsedUp && !mayExpire && !held.isLost && stopped == null;
  }

  void operationDone(HeldLease held) {
    held.done++;
  }

  /**
   * Takes the outcome of a handler that has thrown, or nothing if all handlers of the task have
   * returned.
   */
  void taskEnded(HeldLease held, Optional<LeaseOutcome> thrown, ClockReading now) {
    if (!leases.contains(held)) {
      // The worker has abandoned this handler.
      return;
    }
    runningSubjects.remove(held.lease.subject());
    tasks.threadFreed();
    if (thrown.isEmpty()) {
      sizer.leaseEnded(held.done, held.left(), now.since(held.phaseBegan));
    }
    end(held, thrown.orElse(held.left() == 0 ? LeaseOutcome.ACK : LeaseOutcome.RELEASE), now);
  }
}
