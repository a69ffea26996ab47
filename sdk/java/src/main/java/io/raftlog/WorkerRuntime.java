package io.raftlog;

import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Carries out the effects of a worker's core. Timers and requests have their own platform threads,
 * so no executor can delay an extension.
 */
final class WorkerRuntime {
  /** Completes when the consumer is declared, or the worker has ended. */
  final CompletableFuture<Void> started = new CompletableFuture<>();

  final CompletableFuture<Void> ended = new CompletableFuture<>();

  private final AtomicReference<Throwable> failure = new AtomicReference<>();
  private final String consumer;
  private final SharedWorkerCore core;
  private final WorkerLog log;
  private final WorkerRequests requests;
  private final HandlerRunner handlers;

  /** The core bounds the tasks of this pool and of the dispatcher. */
  private final ExecutorService pool;

  /** Only this thread calls the executor, which may block, or run the task itself. */
  private final ExecutorService dispatcher;

  private final Executor executor;

  WorkerRuntime(
      Cluster cluster,
      ConsumerDeclaration declaration,
      WorkerCore rules,
      DeliveryHandler handler,
      Optional<Executor> chosen) {
    consumer = declaration.name();
    core = new SharedWorkerCore(rules);
    log = new WorkerLog(cluster.logger(), consumer);
    requests = new WorkerRequests(cluster, declaration, core, log);
    handlers = new HandlerRunner(core, handler, log);
    AtomicInteger count = new AtomicInteger();
    pool =
        Executors.newCachedThreadPool(
            task -> newThread(task, String.valueOf(count.incrementAndGet())));
    dispatcher = Executors.newSingleThreadExecutor(task -> newThread(task, "dispatcher"));
    executor = chosen.orElse(pool);
  }

  private Thread newThread(Runnable task, String role) {
    return Thread.ofPlatform()
        .name("raftlog-" + consumer + "-" + role)
        .daemon(false)
        .unstarted(task);
  }

  void start() {
    try {
      newThread(this::run, "leases").start();
    } catch (OutOfMemoryError noThread) {
      fail(noThread);
      finish();
    }
  }

  void stop() {
    core.update(WorkerCore::stop);
  }

  boolean isInHandler() {
    return handlers.isInHandler();
  }

  private void run() {
    try {
      pool.execute(this::declare);
      List<WorkerEffect> effects;
      do {
        effects = core.awaitEffects(this::lookForShutdown);
        effects.forEach(this::carryOut);
      } while (!effects.contains(new WorkerEffect.Finish()));
    } catch (RuntimeException | Error broken) {
      // Effects are lost, so the core would wait forever.
      fail(broken);
      handlers.cancelAll();
    } finally {
      finish();
    }
  }

  private void lookForShutdown() {
    if (JvmShutdown.hasBegun()) {
      if (JvmShutdown.isExitWaiting()) {
        core.updateQuietly(WorkerCore::exitBegan);
      }
      handlers.endExited();
    }
  }

  private void finish() {
    // The requests that the shutdown aborts are no failures.
    Throwable cause = failure.get();
    pool.shutdownNow();
    dispatcher.shutdownNow();
    if (cause == null) {
      ended.complete(null);
      started.complete(null);
      return;
    }
    if (!started.completeExceptionally(cause)) {
      log.ended(cause);
    }
    ended.completeExceptionally(cause);
  }

  private void carryOut(WorkerEffect effect) {
    switch (effect) {
      case WorkerEffect.Pull(var kind) -> pool.execute(() -> pull(kind));
      case WorkerEffect.Acknowledge request -> pool.execute(() -> acknowledge(request));
      case WorkerEffect.SubmitTask(long number) -> dispatcher.execute(() -> submit(number));
      case WorkerEffect.CancelHandler(var held) -> handlers.cancel(held);
      case WorkerEffect.Warn(var warning, var subject) -> log.warn(warning, subject);
      case WorkerEffect.Finish() -> {}
    }
  }

  private void declare() {
    try {
      ConsumerStatus status = requests.declare();
      core.updateQuietly(state -> state.setRate(status.maxRate()));
      core.update((state, now) -> state.declared(status.attemptTimeout()));
      started.complete(null);
    } catch (RuntimeException | Error rejection) {
      fail(rejection);
    }
  }

  private void pull(WorkerEffect.PullKind kind) {
    try {
      requests.pull(kind);
    } catch (RuntimeException | Error rejection) {
      fail(rejection);
    }
    core.update((state, now) -> state.pullEnded(kind, now));
  }

  private void acknowledge(WorkerEffect.Acknowledge request) {
    try {
      Set<String> lost = requests.acknowledge(request.acknowledgements());
      core.update((state, now) -> state.acknowledged(request, lost::contains, now));
    } catch (RuntimeException | Error rejection) {
      fail(rejection);
      core.update((state, now) -> state.acknowledged(request, token -> true, now));
    }
  }

  private void submit(long number) {
    try {
      // After a shutdown, CallerRunsPolicy and the policies that discard drop each task in silence.
      if (executor instanceof ThreadPoolExecutor threads && threads.isShutdown()) {
        throw new RejectedExecutionException();
      }
      executor.execute(() -> handlers.runTask(number));
    } catch (RejectedExecutionException rejection) {
      if (executor instanceof ExecutorService service && service.isShutdown()) {
        failure.compareAndSet(
            null,
            new IllegalStateException(
                "the executor of consumer " + consumer + " is shut down: close the worker first",
                rejection));
        stop();
      }
      core.update((state, now) -> state.taskRejected(number, now));
    } catch (RuntimeException | Error broken) {
      fail(broken);
    }
  }

  private void fail(Throwable cause) {
    failure.compareAndSet(null, cause);
    core.update(WorkerCore::fail);
  }
}
