package io.raftlog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.testing.DevServer;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Tests the parts of a worker that the shared scenarios do not have. */
@Timeout(300)
class WorkerTest {
  @RegisterExtension static final DevServer SERVER = new DevServer();

  private final RaftlogClient client = SERVER.client().withTimeout(Duration.ofMinutes(2));
  private final Consumers consumers = client.consumers();

  private Worker.Builder worker(String name, DeliveryHandler handler) {
    return client.worker(
        name,
        ConsumerSettings.builder(ConsumerStart.first())
            .prefixes(name + "/")
            .leaseTimeout(Duration.ofHours(1))
            .maxAttempts(1)
            .build(),
        handler);
  }

  @Test
  void everyExecutorGetsEachOperationOnce() throws Exception {
    ExecutorService rejecting =
        new ThreadPoolExecutor(0, 1, 1, TimeUnit.SECONDS, new SynchronousQueue<>());
    AtomicInteger tasks = new AtomicInteger();
    handleAll("direct", Runnable::run);
    handleAll("rejecting", rejecting);
    handleAll(
        "discarding",
        task -> {
          if (tasks.incrementAndGet() > 2) {
            task.run();
          }
        });
    if (Runtime.version().feature() >= 21) {
      handleAll(
          "virtual",
          (Executor) Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null));
    }
    rejecting.shutdown();
    client.append(NewOperation.of("shut/a", "x"));
    assertThrows(
        IllegalStateException.class,
        () -> worker("shut", delivery -> {}).executor(rejecting).start().await());
  }

  private void handleAll(String name, Executor executor) throws InterruptedException {
    client.append(
        LongStream.range(0, 20)
            .mapToObj(number -> NewOperation.of(name + "/" + number % 10, "x"))
            .toArray(NewOperation[]::new));
    BlockingQueue<String> ids = new LinkedBlockingQueue<>();
    Set<String> seen = new HashSet<>();
    try (Worker worker =
        worker(name, delivery -> ids.add(delivery.id())).executor(executor).start()) {
      while (seen.size() < 20) {
        assertTrue(seen.add(ids.take()), name);
      }
      assertTrue(worker.isRunning());
    }
  }

  @Test
  void anErrorFailsTheAttemptAndAHandlerMayCloseItsWorker() throws Exception {
    CompletableFuture<Worker> own = new CompletableFuture<>();
    long index = client.append(NewOperation.of("error/a", "x")).firstIndex();
    own.complete(
        worker(
                "error",
                delivery -> {
                  own.get().close();
                  throw new StackOverflowError("deep");
                })
            .drain(Duration.ofHours(1))
            .start());
    own.get().await();
    assertEquals("java.lang.StackOverflowError: deep", consumers.queues("error").get(0).error());
    assertEquals(QueueState.PARKED, consumers.ofSubject("error/a").get(0).state());
    assertEquals(List.of(), consumers.failingQueues("error"));
    consumers.drop("error", index);
    assertEquals(0, consumers.get("error").parked());
    consumers.delete("error");
    assertEquals(
        "NO_SUCH_CONSUMER",
        assertThrows(RaftlogException.class, () -> consumers.retryAll("error")).reason());
  }

  @Test
  void closingTheClientInterruptsOnlyTheHandler() throws Exception {
    CountDownLatch began = new CountDownLatch(1);
    CompletableFuture<Boolean> isLeftInterrupted = new CompletableFuture<>();
    Executor executor =
        task ->
            new Thread(
                    () -> {
                      task.run();
                      isLeftInterrupted.complete(Thread.interrupted());
                    })
                .start();
    DeliveryHandler handler =
        delivery -> {
          began.countDown();
          try {
            new CountDownLatch(1).await();
          } finally {
            Thread.currentThread().interrupt();
          }
        };
    client.append(NewOperation.of("close/a", "x"));
    Worker worker;
    try (RaftlogClient own = RaftlogClient.create(SERVER.address())) {
      ConsumerSettings settings =
          ConsumerSettings.builder(ConsumerStart.first())
              .subjects("close/a")
              .leaseTimeout(Duration.ofHours(1))
              .build();
      worker =
          own.worker("close", settings, handler).executor(executor).drain(Duration.ZERO).start();
      began.await();
    }
    assertFalse(worker.isRunning());
    assertFalse(isLeftInterrupted.get());
    assertEquals(0, consumers.get("close").failing());
  }

  @Test
  void anInterruptThatAnEarlierTaskHasLeftDoesNotFailTheHandler() throws Exception {
    var wasInterrupted = new CompletableFuture<Boolean>();
    var isLeftInterrupted = new CompletableFuture<Boolean>();
    Executor executor =
        task -> {
          Thread.currentThread().interrupt();
          task.run();
          isLeftInterrupted.complete(Thread.interrupted());
        };
    client.append(NewOperation.of("stale/a", "x"));
    DeliveryHandler handler = delivery -> wasInterrupted.complete(Thread.interrupted());
    try (Worker worker = worker("stale", handler).executor(executor).start()) {
      assertFalse(wasInterrupted.get());
      assertTrue(isLeftInterrupted.get());
      assertTrue(worker.isRunning());
    }
  }

  @Test
  void aHandlerThatClosesItsClientIsAcknowledged() throws Exception {
    client.append(NewOperation.of("last/a", "x"));
    RaftlogClient own = RaftlogClient.create(SERVER.address());
    ConsumerSettings settings =
        ConsumerSettings.builder(ConsumerStart.first())
            .subjects("last/a")
            .leaseTimeout(Duration.ofHours(1))
            .build();
    own.worker("last", settings, delivery -> own.close())
        .drain(Duration.ofHours(1))
        .start()
        .await();
    assertEquals(List.of(), consumers.queues("last"));
    own.cluster.transport().awaitClose(Cluster.FOREVER);
  }

  @Test
  void aPoolThatDropsTasksAfterItsShutdownEndsTheWorker() {
    var pool = new ThreadPoolExecutor(0, 1, 1, TimeUnit.SECONDS, new SynchronousQueue<>());
    pool.setRejectedExecutionHandler(new ThreadPoolExecutor.CallerRunsPolicy());
    pool.shutdown();
    client.append(NewOperation.of("silent/a", "x"));
    assertThrows(
        IllegalStateException.class,
        () -> worker("silent", delivery -> {}).executor(pool).start().await());
  }

  @Test
  void oneInterruptEndsTheWaitForAllWorkers() throws Exception {
    var began = new CountDownLatch(2);
    var release = new CompletableFuture<Void>();
    DeliveryHandler stuck =
        delivery -> {
          began.countDown();
          release.join();
        };
    client.append(NewOperation.of("stuck", "x"));
    RaftlogClient own = RaftlogClient.create(SERVER.address());
    var settings = ConsumerSettings.builder(ConsumerStart.first()).subjects("stuck").build();
    own.worker("stuck1", settings, stuck).start();
    own.worker("stuck2", settings, stuck).start();
    began.await();
    var closer = new Thread(own::close);
    closer.start();
    WaitingThreads.interruptAndJoin(closer, CompletableFuture.class);
    assertTrue(own.cluster.isClosed());
    release.complete(null);
  }

  @Test
  void aClientThatIsClosingStartsNoWorker() throws Exception {
    client.append(NewOperation.of("closing", "x"));
    RaftlogClient own = RaftlogClient.create(SERVER.address());
    var settings = ConsumerSettings.builder(ConsumerStart.first()).subjects("closing").build();
    var closed = new CountDownLatch(1);
    var release = new CountDownLatch(1);
    DeliveryHandler closing =
        delivery -> {
          own.close();
          closed.countDown();
          release.await();
        };
    Worker draining = own.worker("draining", settings, closing).drain(Duration.ofHours(1)).start();
    closed.await();
    try {
      Worker.Builder late = own.worker("late", settings, delivery -> {});
      assertEquals("ABORTED", assertThrows(RaftlogException.class, late::start).reason());
    } finally {
      release.countDown();
    }
    draining.await();
  }

  @Test
  void theClientKnowsAWorkerBeforeItRuns() {
    WorkerRegistry running =
        new WorkerRegistry() {
          @Override
          boolean add(Worker worker) {
            for (Thread thread : Thread.getAllStackTraces().keySet()) {
              assertFalse(thread.getName().startsWith("raftlog-early-"));
            }
            return super.add(worker);
          }
        };
    var settings = ConsumerSettings.builder(ConsumerStart.first()).subjects("early").build();
    var declaration = new ConsumerDeclaration("early", settings.fields);
    try (Worker worker =
        new Worker.Builder(client.cluster, running, declaration, delivery -> {}).start()) {
      assertEquals(List.of(worker), running.close());
    }
  }
}
