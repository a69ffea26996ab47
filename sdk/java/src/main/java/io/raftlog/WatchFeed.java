package io.raftlog;

import java.io.ByteArrayOutputStream;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * Receives the events of a watch, and continues at any node after a failure. Only {@link #close} is
 * for other threads.
 */
final class WatchFeed {
  /** A node sends an event at least every five seconds. */
  private static final Duration SILENCE_MAX = Duration.ofSeconds(15);

  private static final String ACTION = "watch";

  /** An operation or mere progress, and the token that continues after it. */
  record Step(Optional<Operation> operation, String resumeToken) {
    Optional<Instant> time() {
      return operation.map(Operation::time);
    }
  }

  /** The steps that the caller has not taken yet. */
  final Deque<Step> steps = new ArrayDeque<>();

  /**
   * The operations of a submission that continues. They wait for the rest, or for progress that
   * shows that none of it matches. After a failure they are read again, because they may be erased
   * meanwhile.
   */
  private final Deque<Step> held = new ArrayDeque<>();

  /** Set for a caller that takes batches. Otherwise no step is held. */
  private boolean endsWithSubmissions;

  final ExpiryTracker expiry;
  private final Cluster cluster;
  private final Selection selection;
  private final CountDownLatch closed = new CountDownLatch(1);
  private final ByteArrayOutputStream problem = new ByteArrayOutputStream();
  private volatile Exchange exchange;
  private EventParser parser;
  private String resumeToken;
  private Attempts attempts;
  private Deadline silence;
  private Deadline nextAttempt = Deadline.after(Duration.ZERO);
  private Deadline nextWarning = Deadline.after(Duration.ZERO);
  private boolean hasConnected;
  private boolean isComplete;
  private RaftlogException rejection;

  WatchFeed(Cluster cluster, Selection selection, String resumeToken) {
    cluster.checkOpen(ACTION);
    this.cluster = cluster;
    this.selection = selection;
    this.resumeToken = resumeToken;
    expiry = new ExpiryTracker(selection);
    attempts = new Attempts(cluster);
  }

  /**
   * Waits for steps. Returns false at the deadline or the end. A rejection comes after the steps
   * before it.
   */
  boolean await(Deadline deadline) {
    try {
      boolean mayContinue = true;
      while (!isClosed()) {
        if (Thread.interrupted()) {
          throw new InterruptedException();
        }
        if (!steps.isEmpty()) {
          return true;
        }
        if (rejection != null) {
          throw rejection;
        }
        if (isComplete || !mayContinue) {
          break;
        }
        advance(deadline);
        // Heartbeats would pile up before a caller that polls seldom and without waiting.
        mayContinue = !deadline.hasPassed() || (exchange != null && exchange.isReadable());
      }
      return false;
    } catch (InterruptedException error) {
      throw Cluster.interrupted(ACTION, error);
    }
  }

  /** Like {@link #await}, for steps that end with a submission. */
  boolean awaitSubmissions(Deadline deadline) {
    endsWithSubmissions = true;
    return await(deadline);
  }

  private void advance(Deadline deadline) throws InterruptedException {
    if (exchange != null) {
      try {
        receive(deadline);
      } catch (Json.MalformedException error) {
        fail(Failure.ofMalformed(exchange.address(), error));
      } catch (Failure failure) {
        fail(failure);
      }
    } else if (nextAttempt.hasPassed()) {
      connect();
    } else {
      // The limit lets the caller notice a closed client during a long Retry-After.
      Duration delay = Deadline.min(nextAttempt.left(), Cluster.DELAY_MAX);
      closed.await(Deadline.min(delay, deadline.left()).toNanos(), TimeUnit.NANOSECONDS);
    }
  }

  private void connect() {
    Request request =
        selection.toRequest(ACTION).query(selection.start).header("accept", "text/event-stream");
    if (!resumeToken.isEmpty()) {
      request = request.header("last-event-id", resumeToken);
    }
    parser = new EventParser();
    problem.reset();
    silence = Deadline.after(SILENCE_MAX);
    exchange = cluster.transport().start(attempts.nextAddress(), expiry.addTo(request));
    if (isClosed()) {
      exchange.close();
    }
  }

  private void receive(Deadline deadline) throws InterruptedException {
    Optional<byte[]> piece = exchange.read(Deadline.min(silence.left(), deadline.left()));
    if (piece.isEmpty()) {
      if (silence.hasPassed()) {
        cluster.transport().distrustConnections();
        throw exchange.silence();
      }
      return;
    }
    silence = Deadline.after(SILENCE_MAX);
    hasConnected = true;
    ResponseHead head = exchange.head();
    int status = head.status();
    if (!Response.isSuccess(status)) {
      Exchange.collect(problem, piece.get());
      if (exchange.hasEnded()) {
        throw Failure.ofResponse(exchange.address(), new Response(head, problem.toByteArray()));
      }
      return;
    }
    expiry.observe(
        number(head, "raftlog-expired-through"), number(head, "raftlog-expiry-checksum"));
    isComplete = status == Response.NO_CONTENT;
    for (Map<String, String> event : parser.feed(piece.get())) {
      if (!isComplete) {
        accept(event);
      }
    }
    if (isComplete) {
      exchange.close();
    } else if (exchange.hasEnded()) {
      throw new Failure(exchange.address() + ": the stream has ended", "");
    }
  }

  private static long number(ResponseHead head, String name) {
    return Json.numberOrZero(head.header(name).orElse("0"));
  }

  private void accept(Map<String, String> event) {
    String name = event.getOrDefault("event", "");
    String data = event.getOrDefault("data", "");
    if (name.equals("problem")) {
      throw Failure.ofProblem(exchange.address(), 400, data);
    }
    if (name.equals("reconnect")) {
      throw new Failure(exchange.address() + ": " + event.getOrDefault("", name), "");
    }
    Optional<Operation> operation =
        name.isEmpty() && !data.isEmpty()
            ? Optional.of(Operation.fromJson(Json.parse(data)))
            : Optional.empty();
    String previous = held.isEmpty() ? resumeToken : held.getLast().resumeToken();
    String token = event.getOrDefault("id", previous);
    if (operation.isEmpty() && token.equals(previous)) {
      return;
    }
    isComplete =
        operation.isPresent() && selection.to.equals(OptionalLong.of(operation.get().index()));
    add(new Step(operation, token));
  }

  private void add(Step step) {
    // With a filter, the end of a submission may be missing. All its operations have the same time.
    if (!held.isEmpty() && !held.element().time().equals(step.time())) {
      release();
    }
    held.add(step);
    boolean continues = step.operation().map(Operation::submissionContinues).orElse(false);
    if (isComplete || !continues || !endsWithSubmissions) {
      release();
    }
  }

  private void release() {
    resumeToken = held.getLast().resumeToken();
    attempts = new Attempts(cluster);
    steps.addAll(held);
    held.clear();
  }

  private void fail(Failure failure) {
    String address = exchange.address();
    exchange.close();
    exchange = null;
    held.clear();
    if (isClosed()) {
      return;
    }
    // Once the settings have worked, it is an outage, such as a change of the CA.
    failure.isTlsMismatch &= !hasConnected;
    // The first failure after progress is no outage yet.
    boolean isOutage = attempts.best != null;
    try {
      nextAttempt = Deadline.after(attempts.delayAfter(ACTION, address, failure));
      attempts.checkHolders(ACTION);
    } catch (RaftlogException error) {
      rejection = error;
      return;
    }
    if (isOutage && nextWarning.hasPassed()) {
      nextWarning = Deadline.after(SILENCE_MAX);
      cluster
          .logger()
          .log(System.Logger.Level.WARNING, "a watch tries again: " + failure.getMessage());
    }
  }

  private boolean isClosed() {
    return closed.getCount() == 0 || cluster.isClosed();
  }

  boolean hasEnded() {
    return isClosed() || (isComplete && steps.isEmpty());
  }

  void close() {
    closed.countDown();
    Exchange open = exchange;
    if (open != null) {
      open.close();
    }
  }
}
