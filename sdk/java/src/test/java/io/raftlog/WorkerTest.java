package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.testing.DevServer;
import java.nio.file.Path;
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
    handleAll("virtual", Executors.newVirtualThreadPerTaskExecutor());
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
  void aHandlerThatReturnsAfterAnInterruptOfItsExecutorHasFailed() throws Exception {
    var own = new CompletableFuture<Worker>();
    client.append(NewOperation.of("obeys/a", "x"));
    DeliveryHandler handler =
        delivery -> {
          own.get().stop();
          Thread.currentThread().interrupt();
        };
    own.complete(worker("obeys", handler).drain(Duration.ofHours(1)).start());
    own.get().await();
    assertTrue(consumers.queues("obeys").get(0).error().contains("after an interrupt"));
  }

  /** The process of {@link #aHandlerThatExitsFailsAndEndsTheProcessWithAWarning}. */
  public static final class Exiting {
    public static void main(String[] arguments) {
      var own = RaftlogClient.create(arguments[0]);
      Runtime.getRuntime().addShutdownHook(new Thread(own::close));
      var settings = ConsumerSettings.builder(ConsumerStart.first()).subjects("exit").build();
      own.worker("exit", settings, delivery -> System.exit(3)).drain(Duration.ofHours(1)).start();
    }
  }

  @Test
  void aHandlerThatExitsFailsAndEndsTheProcessWithAWarning() throws Exception {
    client.append(NewOperation.of("exit", "x"));
    Process process = start(Exiting.class);
    try {
      assertEquals(3, process.waitFor());
      String errors = new String(process.getErrorStream().readAllBytes(), UTF_8);
      assertTrue(errors.contains("the handler has called System.exit"), errors);
      assertEquals(1, consumers.queues("exit").get(0).attempts());
    } finally {
      process.destroyForcibly();
    }
  }

  /** The process of {@link #aSignalWaitsForAHandlerThatIgnoresItsCancellation}. */
  public static final class Deaf {
    public static void main(String[] arguments) {
      var own = RaftlogClient.create(arguments[0]);
      Runtime.getRuntime().addShutdownHook(new Thread(own::close));
      var settings = ConsumerSettings.builder(ConsumerStart.first()).subjects("deaf").build();
      DeliveryHandler handler =
          delivery -> {
            System.out.println();
            // The work ignores interrupts, and outlasts the wait after System.exit.
            new CompletableFuture<Void>().completeOnTimeout(null, 4, TimeUnit.SECONDS).join();
            delivery.markDone();
          };
      own.worker("deaf", settings, handler).drain(Duration.ZERO).start();
    }
  }

  @Test
  void aSignalWaitsForAHandlerThatIgnoresItsCancellation() throws Exception {
    client.append(NewOperation.of("deaf", "x"));
    Process process = start(Deaf.class);
    try {
      assertEquals('\n', process.getInputStream().read());
      process.toHandle().destroy();
      process.waitFor();
      assertEquals(List.of(), consumers.queues("deaf"));
    } finally {
      process.destroyForcibly();
    }
  }

  private static Process start(Class<?> main) throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    String classes = System.getProperty("java.class.path");
    return new ProcessBuilder(java, "-cp", classes, main.getName(), SERVER.address()).start();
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
