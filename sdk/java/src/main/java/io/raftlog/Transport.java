package io.raftlog;

import java.io.IOException;
import java.net.ProtocolException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/** Owns the threads, connections and credentials of a client. */
final class Transport implements AutoCloseable {
  private static final Duration THREAD_IDLE_MAX = Duration.ofSeconds(30);

  /** Calls that meet the same silence replace the connections only once. */
  private static final Duration POOL_AGE_MIN = Duration.ofSeconds(2);

  private final Supplier<SSLContext> tls;
  private final TokenSource tokens;
  private final ExecutorService senders = newThreads("raftlog-request");
  private final Set<Exchange> running = ConcurrentHashMap.newKeySet();

  /** The hosts and ports whose next response may not be HTTP, because an earlier one was not. */
  private final Set<String> garbled = ConcurrentHashMap.newKeySet();

  private final Set<String> forgiven = ConcurrentHashMap.newKeySet();

  private final CountDownLatch closed = new CountDownLatch(1);
  private final ReentrantLock poolLock = new ReentrantLock();
  private ConnectionPool pool;
  private Deadline poolReplaceable;

  /** The supplier of tokens may be null, and that of TLS may return null. */
  Transport(Supplier<SSLContext> tls, Supplier<String> tokens) {
    this.tls = tls;
    this.tokens = tokens == null ? null : new TokenSource(tokens);
    // The JDK loads its classes for TLS now, which would take the time of the first call.
    acquirePool().release();
  }

  /** After a shutdown, tasks run in the caller, because the JDK's client needs them to clean up. */
  static ExecutorService newThreads(String name) {
    return new ThreadPoolExecutor(
        0,
        Integer.MAX_VALUE,
        THREAD_IDLE_MAX.toSeconds(),
        TimeUnit.SECONDS,
        new SynchronousQueue<>(),
        task -> {
          var thread = new Thread(null, task, name, 0, /* inheritThreadLocals= */ false);
          thread.setDaemon(true);
          return thread;
        },
        (task, executor) -> task.run());
  }

  Exchange start(String address, Request request) {
    var exchange = new Exchange(this, address, request);
    running.add(exchange);
    if (isClosed()) {
      exchange.close();
    }
    senders.execute(
        () -> {
          exchange.run();
          running.remove(exchange);
        });
    return exchange;
  }

  Optional<String> token() throws InterruptedException {
    return tokens == null ? Optional.empty() : Optional.of(tokens.get());
  }

  void send(HttpRequest request, HttpResponse.BodyHandler<Void> handler)
      throws IOException, InterruptedException {
    String server = request.uri().getAuthority();
    ConnectionPool used = acquirePool();
    try {
      if (garbled.contains(server)) {
        used.sendOrDisconnect(
            request,
            head -> {
              forgiveOnce(server);
              return handler.apply(head);
            });
      } else {
        used.http.send(request, handler);
      }
    } catch (ProtocolException | IllegalArgumentException notHttp) {
      garbled.add(server);
      throw notHttp;
    } finally {
      used.release();
    }
  }

  /** Each relapse costs a socket, and a load balancer with one wrong server relapses forever. */
  private void forgiveOnce(String server) {
    if (forgiven.add(server)) {
      garbled.remove(server);
    }
  }

  private ConnectionPool acquirePool() {
    SSLContext context = tls.get();
    poolLock.lock();
    try {
      if (isClosed()) {
        throw new Failure("the client is closed", "");
      }
      if (pool == null || pool.tls != context) {
        retirePool();
        pool = new ConnectionPool(context);
        poolReplaceable = Deadline.after(POOL_AGE_MIN);
      }
      pool.retain();
      return pool;
    } finally {
      poolLock.unlock();
    }
  }

  /**
   * Gives later requests new connections. A firewall that has forgotten one idle connection has
   * forgotten the others too, and each would cost an attempt.
   */
  void distrustConnections() {
    poolLock.lock();
    try {
      if (poolReplaceable.hasPassed()) {
        retirePool();
      }
    } finally {
      poolLock.unlock();
    }
  }

  private void retirePool() {
    if (pool != null) {
      pool.release();
      pool = null;
    }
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
    poolLock.lock();
    try {
      retirePool();
    } finally {
      poolLock.unlock();
    }
  }
}
