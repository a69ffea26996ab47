package io.raftlog;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/** Has the session for new submissions. Earlier ones stay in their own. */
final class Sessions {
  /** Each new session may evict that of another client, and the identity may change often. */
  private static final int OPENINGS_MAX = 16;

  private static final Duration OPENINGS_PERIOD = Duration.ofMinutes(1);

  private final Cluster cluster;
  private final AtomicReference<Session> current = new AtomicReference<>();

  /** Concurrent callers open one session. */
  private final Lock opening = new ReentrantLock();

  /** For each recent opening, the time until which it counts. It belongs to the lock. */
  private final Queue<Deadline> recentOpenings = new ArrayDeque<>();

  Sessions(Cluster cluster) {
    this.cluster = cluster;
  }

  /**
   * Opens a session at this node if there is none with room, or returns a key after too many
   * openings. A failure appends nothing.
   */
  Submission.Name begin(String address, Deadline end) throws InterruptedException {
    Optional<Session.Ticket> ticket = tryBegin();
    if (ticket.isPresent()) {
      return ticket.get();
    }
    if (!opening.tryLock(end.left().toNanos(), TimeUnit.NANOSECONDS)) {
      throw new Failure(address + ": no session was opened in time", "");
    }
    try {
      ticket = tryBegin();
      if (ticket.isPresent()) {
        return ticket.get();
      }
      recentOpenings.removeIf(Deadline::hasPassed);
      return recentOpenings.size() < OPENINGS_MAX ? open(address, end) : Submission.Key.random();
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
    recentOpenings.add(Deadline.after(OPENINGS_PERIOD));
    return first;
  }

  /** For a session that has ended, or belongs to another identity. */
  void leave(Session session) {
    current.compareAndSet(session, null);
  }
}
