package io.raftlog;

/** The state of a lease in a worker. Only {@link WorkerCore} changes it. */
final class HeldLease {
  enum Phase {
    /** The lease may have expired on its way, so it waits for an extension. */
    UNCONFIRMED,
    /** The lease waits until no handler of its subject runs. */
    CONFIRMED,
    /** The lease waits for a thread of the executor. */
    READY,
    RUNNING
  }

  final Lease lease;
  Phase phase;
  ClockReading phaseBegan;

  /**
   * The earliest time at which the timeout can last have begun: when the pull or the extension was
   * sent.
   */
  ClockReading renewed;

  int done;
  boolean isLost;

  /** Null until its handler is cancelled. */
  ClockReading cancelled;

  HeldLease(Lease lease, ClockReading pullSent, ClockReading now) {
    this.lease = lease;
    renewed = pullSent;
    // The pull may only have waited. But the link may also be slow, or the process was suspended
    // with the response in its socket.
    enter(needsExtension(now) ? Phase.UNCONFIRMED : Phase.CONFIRMED, now);
  }

  void enter(Phase next, ClockReading now) {
    phase = next;
    phaseBegan = now;
  }

  boolean needsExtension(ClockReading now) {
    return !isLost
        && (phase == Phase.UNCONFIRMED
            || now.sinceOnEitherClock(renewed) >= lease.extensionInterval());
  }

  int left() {
    return lease.operations().size() - done;
  }

  long doneThrough() {
    return done == 0 ? 0 : lease.operations().get(done - 1).operation().index();
  }
}
