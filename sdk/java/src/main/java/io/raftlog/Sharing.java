package io.raftlog;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * Lets concurrent calls share requests. A lone call makes its own request at once. Those that
 * arrive meanwhile wait in a lane, and a request takes them out before it is sent, so no call gets
 * a response from before its start.
 *
 * <p>Time limits, retries and the choice of the node stay with each caller. The limit on concurrent
 * attempts in {@link Cluster} bounds the lanes, and keeps a request within the node's limits.
 */
final class Sharing<P, O> {
  /** The client prepares one request while the cluster serves the other. */
  private static final int REQUESTS_MAX = 2;

  /** A request lets other threads run at most this often, as long as they add calls. */
  private static final int GATHERING_TURNS_MAX = 16;

  /**
   * One attempt of a call.
   *
   * @param kind parts share a request if they have the same node and kind
   * @param bytes its share of the request's body
   */
  record Part<P>(String address, String kind, P content, long bytes) {}

  /** Makes the request of one caller, in its thread. */
  interface OwnRequest<O> {
    O send() throws InterruptedException;
  }

  private record LaneName(String address, String kind) {}

  private final class Lane {
    final LaneName name;
    final Queue<Caller> waiting = new ArrayDeque<>();
    int requests;

    /** The latest request has not taken its calls yet. */
    boolean isGathering;

    Lane(LaneName name) {
      this.name = name;
    }
  }

  private final class Caller {
    final Part<P> part;
    final CountDownLatch replied = new CountDownLatch(1);

    /** It is set once a request has taken the caller. */
    SharedRequest<P, O> request;

    Optional<O> outcome = Optional.empty();
    Failure failure;

    Caller(Part<P> part) {
      this.part = part;
    }

    boolean await(Duration time) throws InterruptedException {
      return replied.await(time.toNanos(), TimeUnit.NANOSECONDS);
    }
  }

  private final Transport transport;
  private final SharedRequest.Codec<P, O> codec;
  private final long requestBytesMax;
  private final Duration stuckAfter;

  /** Only those that have calls. They belong to the monitor of this object. */
  private final Map<LaneName, Lane> lanes = new HashMap<>();

  /** The last request had several calls, so the next call is likely the first of several too. */
  private boolean wasShared;

  /**
   * A request takes no further call once it has {@code requestBytesMax}. A call waits at most
   * {@code stuckAfter} for earlier requests.
   */
  Sharing(
      Transport transport,
      SharedRequest.Codec<P, O> codec,
      long requestBytesMax,
      Duration stuckAfter) {
    this.transport = transport;
    this.codec = codec;
    this.requestBytesMax = requestBytesMax;
    this.stuckAfter = stuckAfter;
  }

  /** Returns the outcome of the part. It notes in the attempts if a failure may have an effect. */
  O run(Part<P> part, Deadline end, Attempts attempts, OwnRequest<O> alone)
      throws InterruptedException {
    var caller = new Caller(part);
    Lane lane;
    boolean isLone;
    synchronized (this) {
      lane = lanes.computeIfAbsent(new LaneName(part.address(), part.kind()), Lane::new);
      isLone = lane.requests == 0 && !wasShared;
      if (isLone) {
        lane.requests++;
      } else {
        lane.waiting.add(caller);
        dispatch(lane);
      }
    }
    if (!isLone) {
      Optional<O> outcome = awaitOutcome(lane, caller, end, attempts);
      return outcome.isPresent() ? outcome.get() : alone.send();
    }
    try {
      return alone.send();
    } finally {
      release(lane);
    }
  }

  private Optional<O> awaitOutcome(Lane lane, Caller caller, Deadline end, Attempts attempts)
      throws InterruptedException {
    boolean hasReply = false;
    try {
      while (!(hasReply = caller.await(Deadline.min(stuckAfter, end.left())))) {
        if (end.hasPassed()) {
          throw new Failure(caller.part.address() + ": no response", "");
        }
        overtake(lane, caller);
      }
    } finally {
      if (!hasReply) {
        attempts.isUncertain |= leave(lane, caller);
      }
    }
    if (caller.failure != null) {
      attempts.isUncertain |= caller.failure.isUncertain;
      throw caller.failure;
    }
    return caller.outcome;
  }

  /** Returns whether a request has taken the caller. */
  private synchronized boolean leave(Lane lane, Caller caller) {
    if (caller.request == null) {
      lane.waiting.remove(caller);
      return false;
    }
    caller.request.leave();
    return true;
  }

  /** Requests without a response must not hold up the later ones. */
  private synchronized void overtake(Lane lane, Caller caller) {
    if (caller.request == null && !lane.isGathering) {
      start(lane);
    }
  }

  private synchronized void release(Lane lane) {
    lane.requests--;
    dispatch(lane);
    if (lane.requests == 0) {
      lanes.remove(lane.name, lane);
    }
  }

  private void dispatch(Lane lane) {
    if (!lane.waiting.isEmpty() && !lane.isGathering && lane.requests < REQUESTS_MAX) {
      start(lane);
    }
  }

  private void start(Lane lane) {
    lane.isGathering = true;
    lane.requests++;
    transport.execute(() -> {
      try {
        gather(lane);
        send(take(lane));
      } finally {
        release(lane);
      }
    });
  }

  private void gather(Lane lane) {
    int before = 0;
    for (int turn = 0; turn < GATHERING_TURNS_MAX; turn++) {
      int waiting = countWaiting(lane);
      if (waiting == before) {
        return;
      }
      before = waiting;
      Thread.yield();
    }
  }

  private synchronized int countWaiting(Lane lane) {
    return lane.waiting.size();
  }

  private synchronized List<Caller> take(Lane lane) {
    List<Caller> taken = new ArrayList<>();
    List<P> contents = new ArrayList<>();
    for (long bytes = 0; bytes < requestBytesMax && !lane.waiting.isEmpty(); ) {
      Caller caller = lane.waiting.remove();
      bytes += caller.part.bytes();
      taken.add(caller);
      contents.add(caller.part.content());
    }
    var request = new SharedRequest<P, O>(lane.name.address(), contents);
    taken.forEach(caller -> caller.request = request);
    wasShared = taken.size() > 1;
    lane.isGathering = false;
    dispatch(lane);
    return taken;
  }

  private void send(List<Caller> callers) {
    if (callers.isEmpty()) {
      return;
    }
    try {
      List<Optional<O>> outcomes = callers.getFirst().request.send(transport, codec);
      for (int at = 0; at < callers.size(); at++) {
        callers.get(at).outcome = outcomes.get(at);
      }
    } catch (Failure failure) {
      callers.forEach(caller -> caller.failure = failure);
    } catch (InterruptedException | RuntimeException | Error error) {
      String address = callers.getFirst().part.address();
      Failure failure = Failure.ofConnection(address, error, transport.volume);
      callers.forEach(caller -> caller.failure = failure);
    }
    callers.forEach(caller -> caller.replied.countDown());
  }
}
