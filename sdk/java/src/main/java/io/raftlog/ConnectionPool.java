package io.raftlog;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Optional;
import java.util.function.Predicate;
import javax.net.ssl.SSLContext;

/** The idle connections to one origin. There are never more than requests have run at one time. */
final class ConnectionPool {
  /** Load balancers forget idle connections, some after a minute and without a word. */
  private static final Duration IDLE_MAX = Duration.ofSeconds(30);

  private record IdleConnection(Connection connection, SSLContext tls, Deadline expiry) {}

  private final Dialer dialer;

  /** The latest is first. */
  private final Deque<IdleConnection> idle = new ArrayDeque<>();

  ConnectionPool(Dialer dialer) {
    this.dialer = dialer;
  }

  /** The context is null for the JDK's default. Connections of another one are closed. */
  Connection acquire(SSLContext tls) throws IOException {
    for (var kept = takeIdle(tls); kept.isPresent(); kept = takeIdle(tls)) {
      if (kept.get().isUsable()) {
        return kept.get();
      }
      kept.get().close();
    }
    return dialer.connect(tls);
  }

  private synchronized Optional<Connection> takeIdle(SSLContext tls) {
    closeIf(kept -> kept.tls() != tls || kept.expiry().hasPassed());
    return Optional.ofNullable(idle.poll()).map(IdleConnection::connection);
  }

  synchronized void release(Connection connection, SSLContext tls) {
    idle.push(new IdleConnection(connection, tls, Deadline.after(IDLE_MAX)));
  }

  /** Lets the next requests go to another IP address, if the origin has several. */
  void avoid(InetSocketAddress peer) {
    if (dialer.avoid(peer)) {
      closeIf(kept -> kept.connection().peer.equals(peer));
    }
  }

  void closeIdle() {
    closeIf(kept -> true);
  }

  private synchronized void closeIf(Predicate<IdleConnection> isUnwanted) {
    for (var each = idle.iterator(); each.hasNext(); ) {
      IdleConnection kept = each.next();
      if (isUnwanted.test(kept)) {
        kept.connection().close();
        each.remove();
      }
    }
  }
}
