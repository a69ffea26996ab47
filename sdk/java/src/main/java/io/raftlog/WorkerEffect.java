package io.raftlog;

import java.util.List;

/** An instruction of {@link WorkerCore} to its runtime. */
sealed interface WorkerEffect {
  enum PullKind {
    WAITING,
    /**
     * Ends the pull that waits, and releases the leases of a response that is on its way. It may
     * get one lease itself.
     */
    CLOSING
  }

  record Acknowledgement(HeldLease held, long doneThrough, LeaseOutcome outcome) {}

  record Pull(PullKind kind) implements WorkerEffect {}

  record Acknowledge(List<Acknowledgement> acknowledgements, ClockReading sent)
      implements WorkerEffect {}

  record SubmitTask(long number) implements WorkerEffect {}

  record CancelHandler(HeldLease held) implements WorkerEffect {}

  record Warn(WorkerWarning warning, String subject) implements WorkerEffect {}

  record Finish() implements WorkerEffect {}
}
