package io.raftlog;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/** Calls the handler for the operations of a lease, on a thread of the executor. */
final class HandlerRunner {
  private static final LeaseOutcome EXITED =
      new LeaseOutcome(
          LeaseOutcome.Action.NACK, "the handler has called System.exit", Optional.empty());

  private record RunningHandler(HeldLease held, Delivery delivery) {}

  private final Map<Thread, RunningHandler> threads = new ConcurrentHashMap<>();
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
    return threads.containsKey(Thread.currentThread());
  }

  void cancel(HeldLease held) {
    Optional.ofNullable(cancellations.get(held)).ifPresent(HandlerCancellation::cancel);
  }

  void cancelAll() {
    cancellations.values().forEach(HandlerCancellation::cancel);
  }

  /**
   * Ends the leases of handlers that have called System.exit, and stops the worker then. They wait
   * for the shutdown hooks, which may wait for this worker. The attempt counts, so that an
   * operation that ends every worker is parked.
   */
  void endExited() {
    for (Thread thread : threads.keySet()) {
      RunningHandler exited = JvmShutdown.isInExit(thread) ? threads.remove(thread) : null;
      if (exited == null) {
        continue;
      }
      core.update(WorkerCore::stop);
      if (exited.delivery().isMarkedDone()) {
        core.updateQuietly(state -> state.operationDone(exited.held()));
        end(exited.held(), Optional.empty());
      } else {
        warn(exited.delivery().operation(), EXITED, null);
        end(exited.held(), Optional.of(EXITED));
      }
    }
  }

  void runTask(long number) {
    Optional<HeldLease> held = core.get((state, now) -> state.taskBegan(number, now));
    // A pull may have waited for this.
    core.update((state, now) -> {});
    held.ifPresent(this::runLease);
  }

  private void runLease(HeldLease held) {
    Optional<LeaseOutcome> outcome = Optional.of(LeaseOutcome.UNEXPLAINED_FAILURE);
    try {
      // If the core has cancelled the lease before this, it permits no delivery.
      HandlerCancellation cancellation = new HandlerCancellation();
      cancellations.put(held, cancellation);
      outcome = deliverAll(held, cancellation);
    } finally {
      threads.remove(Thread.currentThread());
      cancellations.remove(held);
      end(held, outcome);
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
      var delivery =
          new Delivery(entry.operation(), entry.id(), attempt, postponements, cancellation);
      threads.put(Thread.currentThread(), new RunningHandler(held, delivery));
      try {
        cancellation.run(handler, delivery);
      } catch (Throwable thrown) {
        LeaseOutcome outcome = report(entry.operation(), thrown, cancellation);
        if (!outcome.equals(LeaseOutcome.RELEASE) || !delivery.isMarkedDone()) {
          return Optional.of(outcome);
        }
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
      warn(operation, outcome, outcome.isChosen() ? thrown.getCause() : thrown);
    }
    if (thrown instanceof InterruptedException && !isCancelled) {
      Thread.currentThread().interrupt();
    }
    return outcome;
  }

  private void warn(Operation operation, LeaseOutcome outcome, Throwable thrown) {
    log.warn(
        WorkerWarning.FAILED_HANDLER,
        "\"" + operation.subject() + "\": " + outcome.error(),
        thrown);
  }
}
