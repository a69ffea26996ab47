package io.raftlog;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/**
 * Handles the operations of a consumer in the background, and extends their leases meanwhile. It
 * outlasts outages, and keeps the JVM alive until it ends. All methods are thread-safe.
 *
 * <pre>{@code
 * var settings = ConsumerSettings.builder(ConsumerStart.first()).prefixes("orders/").build();
 * Worker worker = client.worker("mailer", settings, delivery -> send(delivery)).start();
 * Runtime.getRuntime().addShutdownHook(new Thread(worker::close));
 * worker.await();
 * }</pre>
 */
public final class Worker implements AutoCloseable {
  private final WorkerRuntime runtime;

  private Worker(WorkerRuntime runtime) {
    this.runtime = runtime;
  }

  /**
   * Begins to stop, and returns at once. No further handler begins. Running handlers keep their
   * leases, and are cancelled after the time to {@linkplain Builder#drain drain}.
   */
  public void stop() {
    runtime.stop();
  }

  /** Returns true until the worker has ended, by a stop or by a failure. */
  public boolean isRunning() {
    return !runtime.ended.isDone();
  }

  /**
   * Returns a future that completes when the worker has ended, and exceptionally if it has failed.
   * Cancelling the future does not stop the worker.
   */
  public CompletableFuture<Void> termination() {
    return runtime.ended.copy();
  }

  /**
   * Waits until the worker has ended.
   *
   * @throws RaftlogException if the cluster has rejected the worker, for example because its
   *     consumer was deleted
   * @throws IllegalStateException if the worker has failed otherwise, for example because its
   *     executor was shut down
   * @throws InterruptedException if the caller is interrupted. The worker goes on
   */
  public void await() throws InterruptedException {
    awaitSuccess(runtime.ended);
  }

  /**
   * Stops the worker, and waits until its handlers have ended and their outcomes are reported. In
   * one of these handlers, it only stops. While the JVM shuts down, it waits for no handler that
   * has called {@link System#exit}, and three seconds for a cancelled one. An interrupt during the
   * wait ends the wait. Only {@link #await} throws a failure of the worker.
   */
  @Override
  public void close() {
    stop();
    if (!isInHandler()) {
      awaitEnds(List.of(this));
    }
  }

  /** One interrupt during the wait ends it for all these workers. */
  static void awaitEnds(List<Worker> workers) {
    // An earlier interrupt is a common reason to close, and must not cost the acknowledgements.
    boolean isInterrupted = Thread.interrupted();
    for (Worker worker : workers) {
      try {
        worker.runtime.ended.get();
      } catch (InterruptedException impatient) {
        isInterrupted = true;
        break;
      } catch (ExecutionException logged) {
        // The worker has reported its failure.
      }
    }
    if (isInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  boolean isInHandler() {
    return runtime.isInHandler();
  }

  /**
   * The stack of a failure in the background does not have the caller, so this throws a new
   * exception.
   */
  private static void awaitSuccess(CompletableFuture<Void> future) throws InterruptedException {
    try {
      future.get();
    } catch (ExecutionException failed) {
      Throwable cause = failed.getCause();
      if (cause instanceof RaftlogException rejection) {
        throw new RaftlogException(
            rejection.getMessage(), rejection.reason(), rejection.details(), rejection);
      }
      throw new IllegalStateException(cause.getMessage(), cause);
    }
  }

  /** Configures a worker. {@link RaftlogClient#worker} returns it. */
  public static final class Builder {
    private static final int COUNT_MAX = 1_024;

    private final Cluster cluster;
    private final WorkerRegistry running;
    private final ConsumerDeclaration declaration;
    private final DeliveryHandler handler;
    private int concurrency = 16;
    private int leaseOperations = 64;
    private Duration drain = Duration.ofSeconds(10);
    private Executor executor;

    Builder(
        Cluster cluster,
        WorkerRegistry running,
        ConsumerDeclaration declaration,
        DeliveryHandler handler) {
      this.cluster = cluster;
      this.running = running;
      this.declaration = declaration;
      this.handler = handler;
    }

    /** Sets how many queues are handled at a time: 1 to 1,024, by default 16. */
    public Builder concurrency(int queues) {
      concurrency = checkCount("concurrency", queues);
      return this;
    }

    /**
     * Sets the most operations in a lease: 1 to 1,024, by default 64. A worker asks for fewer at
     * first, and while its handlers are slow.
     */
    public Builder leaseOperations(int operations) {
      leaseOperations = checkCount("leaseOperations", operations);
      return this;
    }

    /**
     * Sets how long running handlers may go on after the stop, before they are cancelled. The
     * default is 10 seconds.
     */
    public Builder drain(Duration time) {
      if (time.isNegative()) {
        throw new IllegalArgumentException(
            "drain is negative: give zero to cancel handlers at once");
      }
      drain = time;
      return this;
    }

    /**
     * Runs the handlers on this executor instead of the worker's own threads. It may queue, block,
     * reject or discard tasks, or run them itself. The worker never shuts it down.
     */
    public Builder executor(Executor executor) {
      this.executor = Objects.requireNonNull(executor, "executor");
      return this;
    }

    /**
     * Declares the consumer, and starts a new worker. If the cluster is unavailable, this returns
     * after the client's timeout, and the worker keeps trying.
     *
     * @throws RaftlogException if the cluster rejects the declaration, the client is closing, or
     *     the caller is interrupted
     */
    public Worker start() {
      WorkerCore core =
          new WorkerCore(concurrency, leaseOperations, TimeUnit.MILLISECONDS.convert(drain));
      WorkerRuntime runtime =
          new WorkerRuntime(cluster, declaration, core, handler, Optional.ofNullable(executor));
      Worker worker = new Worker(runtime);
      String action = "start a worker of consumer " + declaration.name();
      // The first handler may already close the client, which has to know this worker.
      if (!running.add(worker)) {
        throw Cluster.closed(action);
      }
      runtime.ended.whenComplete((nothing, failure) -> running.remove(worker));
      runtime.start();
      try {
        awaitSuccess(
            runtime.started.completeOnTimeout(
                null, TimeUnit.MILLISECONDS.convert(cluster.timeout()), TimeUnit.MILLISECONDS));
      } catch (InterruptedException interrupt) {
        worker.stop();
        throw Cluster.interrupted(action, interrupt);
      }
      return worker;
    }

    private static int checkCount(String name, int count) {
      if (count < 1 || count > COUNT_MAX) {
        throw new IllegalArgumentException(name + " is " + count + ": give 1 to " + COUNT_MAX);
      }
      return count;
    }
  }
}
