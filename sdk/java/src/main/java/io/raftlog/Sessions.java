package io.raftlog;

import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/** Has the session for new submissions. Earlier ones stay in their own. */
final class Sessions {
  private final Cluster cluster;
  private final AtomicReference<Session> current = new AtomicReference<>();

  /** Concurrent callers open one session. */
  private final Lock opening = new ReentrantLock();

  Sessions(Cluster cluster) {
    this.cluster = cluster;
  }

  /** Opens a session at this node if there is none with room. A failure appends nothing. */
  Session.Ticket begin(String address, Deadline end) throws InterruptedException {
    Optional<Session.Ticket> ticket = tryBegin();
    if (ticket.isPresent()) {
      return ticket.get();
    }
    if (!opening.tryLock(end.left().toNanos(), TimeUnit.NANOSECONDS)) {
      throw new Failure(address + ": no session was opened in time", "");
    }
    try {
      ticket = tryBegin();
      return ticket.isPresent() ? ticket.get() : open(address, end);
    } finally {
      opening.unlock();
    }
  }

  private Optional<Session.Ticket> tryBegin() {
    return Optional.ofNullable(current.get()).flatMap(Session::begin);
  }

  private Session.Ticket open(String address, Deadline end) throws InterruptedException {
    Session session =
        cluster.exchange(
            address,
            Request.post("append", "/v1/sessions"),
            end,
            response -> new Session(response.json().text("client_id")),
            new Attempts(cluster));
    Session.Ticket first = session.begin().orElseThrow();
    current.set(session);
    return first;
  }

  /** For a session that the cluster refuses. */
  void leave(Session session) {
    current.compareAndSet(session, null);
  }
}
