package io.raftlog;

import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Calls the handler for the operations of a lease, on a thread of the executor. */
final class HandlerRunner {
  private final Set<Thread> threads = ConcurrentHashMap.newKeySet();
  private final Map<HeldLease, HandlerCancellation> cancellations = new ConcurrentHashMap<>();
  private final SharedWorkerCore core;
  private final DeliveryHandler handler;
  private final WorkerLog log;

  HandlerRunner(SharedWorkerCore core, DeliveryHandler handler, WorkerLog log) {
    this.core = core;
    this.handler = handler;
    this.log = log;
  }

  boolean isInHandler() {
    return threads.contains(Thread.currentThread());
  }

  void cancel(HeldLease held) {
    Optional.ofNullable(cancellations.get(held)).ifPresent(HandlerCancellation::cancel);
  }

  void cancelAll() {
    cancellations.values().forEach(HandlerCancellation::cancel);
  }

  void runTask(long number) {
    core.get((state, now) -> state.taskBegan(number, now)).ifPresent(this::runLease);
  }

  private void runLease(HeldLease held) {
    Optional<LeaseOutcome> outcome = Optional.of(LeaseOutcome.UNEXPLAINED_FAILURE);
    // In JDK 17, a ForkJoinPool passes the interrupt of one task on to the next.
    boolean wasInterrupted = Thread.interrupted();
    try {
      // If the core has cancelled the lease before this, it permits no delivery.
      HandlerCancellation cancellation = new HandlerCancellation();
      cancellations.put(held, cancellation);
      threads.add(Thread.currentThread());
      outcome = deliverAll(held, cancellation);
    } finally {
      threads.remove(Thread.currentThread());
      cancellations.remove(held);
      end(held, outcome);
      if (wasInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
  }

  private void end(HeldLease held, Optional<LeaseOutcome> outcome) {
    core.update((state, now) -> state.taskEnded(held, outcome, now));
  }

  private Optional<LeaseOutcome> deliverAll(HeldLease held, HandlerCancellation cancellation) {
    int attempt = held.lease.attempt();
    int postponements = held.lease.postponements();
    for (Lease.Entry entry : held.lease.operations()) {
      if (!core.get((state, now) -> state.mayDeliver(held, now))) {
        break;
      }
      try {
        cancellation.run(
            handler,
            new Delivery(entry.operation(), entry.id(), attempt, postponements, cancellation));
      } catch (Throwable thrown) {
        return Optional.of(report(entry.operation(), thrown, cancellation));
      }
      core.updateQuietly(state -> state.operationDone(held));
      attempt = 1;
      postponements = 0;
      // Somebody else wants the thread back, and the next handler would fail for it.
      if (Thread.currentThread().isInterrupted()) {
        break;
      }
    }
    return Optional.empty();
  }

  private LeaseOutcome report(
      Operation operation, Throwable thrown, HandlerCancellation cancellation) {
    boolean isCancelled = cancellation.isCancelled();
    LeaseOutcome outcome =
        isCancelled ? LeaseOutcome.of(thrown).afterCancellation() : LeaseOutcome.of(thrown);
    if (outcome.isFailure()) {
      log.warn(
          WorkerWarning.FAILED_HANDLER,
          "\"" + operation.subject() + "\": " + outcome.error(),
          outcome.isChosen() ? thrown.getCause() : thrown);
    }
    if (thrown instanceof InterruptedException && !isCancelled) {
      Thread.currentThread().interrupt();
    }
    return outcome;
  }
}
