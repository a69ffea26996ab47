package io.raftlog;

import java.net.InetAddress;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/** Owns the threads, connections and credentials of a client. */
final class Transport implements AutoCloseable {
  private static final Duration THREAD_IDLE_MAX = Duration.ofSeconds(30);

  /** The volume from which the credentials come. */
  final Optional<Volume> volume;

  private final Supplier<SSLContext> tls;
  private final TokenSource tokens;
  private final ExecutorService senders = newThreads();
  private final Set<Exchange> running = ConcurrentHashMap.newKeySet();

  private final Map<String, ConnectionPool> pools = new ConcurrentHashMap<>();
  private final CountDownLatch closed = new CountDownLatch(1);

  /** Tests replace it before the first request. */
  volatile Dialer.Resolver resolver = InetAddress::getAllByName;

  /** The supplier of tokens may be null, and that of TLS may return null. */
  Transport(Supplier<SSLContext> tls, Supplier<String> tokens, Optional<Volume> volume) {
    this.volume = volume;
    this.tls = tls;
    this.tokens = tokens == null ? null : new TokenSource(tokens);
  }

  /** After a shutdown, tasks run in the caller. Their exchanges are closed, so they end at once. */
  private static ExecutorService newThreads() {
    return new ThreadPoolExecutor(
        0,
        Integer.MAX_VALUE,
        THREAD_IDLE_MAX.toSeconds(),
        TimeUnit.SECONDS,
        new SynchronousQueue<>(),
        Thread.ofPlatform()
            .name("raftlog-request")
            .daemon()
            .inheritInheritableThreadLocals(false)
            .factory(),
        (task, _) -> task.run());
  }

  Exchange start(String address, Request request) {
    var exchange = new Exchange(this, address, request);
    running.add(exchange);
    if (isClosed()) {
      exchange.close();
    }
    senders.execute(() -> {
      exchange.run();
      running.remove(exchange);
      if (isClosed()) {
        distrustConnections();
      }
    });
    return exchange;
  }

  /** Runs a task that waits only for exchanges, which a close ends. */
  void execute(Runnable task) {
    senders.execute(task);
  }

  Optional<String> token() throws InterruptedException {
    return tokens == null ? Optional.empty() : Optional.of(tokens.get());
  }

  /** Returns null for the JDK's default. */
  SSLContext tls() {
    return tls.get();
  }

  ConnectionPool pool(String address) {
    return pools.computeIfAbsent(
        address, url -> new ConnectionPool(new Dialer(Origin.of(url), resolver)));
  }

  /**
   * Gives later requests new connections. A firewall that has forgotten one idle connection has
   * forgotten the others too, and each would cost an attempt.
   */
  void distrustConnections() {
    pools.values().forEach(ConnectionPool::closeIdle);
  }

  boolean isClosed() {
    return closed.getCount() == 0;
  }

  void awaitClose(Duration time) throws InterruptedException {
    closed.await(time.toNanos(), TimeUnit.NANOSECONDS);
  }

  @Override
  public void close() {
    closed.countDown();
    running.forEach(Exchange::close);
    senders.shutdown();
    distrustConnections();
  }
}
