package io.raftlog;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;

/** Repeats requests. Any node serves any request, so the client stays with one until that fails. */
final class Cluster {
  /** One attempt of a call, which throws a {@link Failure} if it has no result by its end. */
  interface Attempt<T> {
    T make(String address, Request prepared, Deadline end) throws InterruptedException;
  }

  /** The nanoseconds of this time still fit into a long. */
  static final Duration FOREVER = Duration.ofDays(36_500);

  static final Duration DELAY_MAX = Duration.ofMillis(400);

  /** A node that takes this long is left. The limit doubles, so that a slow link gets through. */
  private static final Duration FIRST_ATTEMPT_LIMIT = Duration.ofSeconds(3);

  /** With less time left, an attempt would likely only turn "not appended" into "unknown". */
  private static final Duration ATTEMPT_MIN = Duration.ofMillis(250);

  /** With a short timeout, this part of it takes the place of {@link #ATTEMPT_MIN}. */
  private static final int ATTEMPT_MIN_DIVISOR = 4;

  /** Each attempt may take a connection, and there may be a million virtual threads. */
  private static final int CONCURRENT_ATTEMPTS_MAX = 128;

  private final List<String> addresses;
  private final Duration timeout;
  private final System.Logger logger;
  private final Transport transport;
  private final AtomicInteger current;
  private final Semaphore slots;

  Cluster(List<String> addresses, Duration timeout, System.Logger logger, Transport transport) {
    this.addresses = addresses;
    this.timeout = timeout;
    this.logger = logger;
    this.transport = transport;
    current = new AtomicInteger();
    slots = new Semaphore(CONCURRENT_ATTEMPTS_MAX, /* fair= */ true);
  }

  private Cluster(Cluster shared, Duration timeout) {
    this.timeout = timeout;
    addresses = shared.addresses;
    logger = shared.logger;
    transport = shared.transport;
    current = shared.current;
    slots = shared.slots;
  }

  Cluster withTimeout(Duration other) {
    return new Cluster(this, other);
  }

  List<String> addresses() {
    return addresses;
  }

  Duration timeout() {
    return timeout;
  }

  System.Logger logger() {
    return logger;
  }

  Transport transport() {
    return transport;
  }

  boolean isClosed() {
    return transport.isClosed();
  }

  String address() {
    return addresses.get(current.get());
  }

  /** Turns to the next node, unless a concurrent call has done so. */
  void leave(String address) {
    int left = addresses.indexOf(address);
    current.compareAndSet(left, (left + 1) % addresses.size());
  }

  <T> T call(Request request, Function<Json, T> decode) {
    return call(request, timeout, decode, new Attempts(this));
  }

  <T> T call(Request request, Duration limit, Function<Json, T> decode, Attempts attempts) {
    return callRaw(request, limit, decode.compose(Response::json), attempts);
  }

  /** Repeats a request until a node serves or rejects it. The decoder may fail an attempt. */
  <T> T callRaw(Request request, Duration limit, Function<Response, T> decode, Attempts attempts) {
    Attempt<T> attempt =
        (address, prepared, end) -> exchange(address, prepared, end, decode, attempts);
    return callWith(request, limit, attempt, attempts);
  }

  /** Like {@link #callRaw}, with a function that makes each attempt. */
  <T> T callWith(Request request, Duration limit, Attempt<T> attempt, Attempts attempts) {
    try {
      return repeat(request, limit, attempt, attempts);
    } catch (InterruptedException error) {
      throw interrupted(request.action(), error);
    }
  }

  /** Sets the thread's flag again, and returns the exception for the caller. */
  static RaftlogException interrupted(String action, InterruptedException error) {
    Thread.currentThread().interrupt();
    return new RaftlogException(
        "cannot " + action + ": the thread was interrupted", "ABORTED", Map.of(), error);
  }

  /** Returns the time that has to be left of this limit for a further attempt. */
  static Duration attemptMin(Duration limit) {
    return Deadline.min(ATTEMPT_MIN, limit.dividedBy(ATTEMPT_MIN_DIVISOR));
  }

  private <T> T repeat(Request request, Duration limit, Attempt<T> attempt, Attempts attempts)
      throws InterruptedException {
    Duration total = limit.plus(request.waiting());
    Deadline deadline = Deadline.after(total);
    Deadline lastStart = Deadline.after(total.minus(attemptMin(limit)));
    // A burst of appends must not hold back the extension of a lease.
    Semaphore turn = request.isOfWorker() ? new Semaphore(1) : slots;
    Duration attemptLimit = FIRST_ATTEMPT_LIMIT;
    Duration delay = attempts.heldFor();
    while (delay.compareTo(lastStart.left()) < 0) {
      sleep(request.action(), delay);
      if (lastStart.hasPassed()
          || !turn.tryAcquire(lastStart.left().toNanos(), TimeUnit.NANOSECONDS)) {
        break;
      }
      String address = attempts.nextAddress();
      Deadline silence = deadline;
      try {
        Request prepared = attempts.prepare(request);
        silence = Deadline.after(attemptLimit.plus(prepared.waiting()));
        Deadline end = Deadline.after(Deadline.min(silence.left(), deadline.left()));
        return attempt.make(address, prepared, end);
      } catch (Failure failure) {
        if (silence.hasPassed()) {
          attemptLimit = attemptLimit.multipliedBy(2);
          transport.distrustConnections();
        }
        checkOpen(request.action());
        delay = attempts.delayAfter(request.action(), address, failure);
        // For a consumer, the leader has already asked all members.
        if (request.isAboutConsumers() && failure.reason().equals("OUT_OF_RANGE")) {
          throw failure.toException(request.action());
        }
      } finally {
        turn.release();
      }
    }
    // A caller that repeats the call at once must not spin.
    sleep(request.action(), deadline.left());
    throw attempts.timedOut(request.action());
  }

  /** Makes one request, and notes in the attempts if its failure may have an effect. */
  <T> T exchange(
      String address,
      Request request,
      Deadline end,
      Function<Response, T> decode,
      Attempts attempts)
      throws InterruptedException {
    Exchange exchange = transport.start(address, request);
    boolean isUncertain = true;
    try {
      Response response = exchange.readAll(end);
      if (!Response.isSuccess(response.status())) {
        throw Failure.ofResponse(address, response);
      }
      T result = decode.apply(response);
      isUncertain = false;
      return result;
    } catch (Json.MalformedException error) {
      throw Failure.ofMalformed(address, error);
    } catch (Failure failure) {
      isUncertain = failure.isUncertain;
      throw failure;
    } finally {
      exchange.close();
      attempts.wasUncertainBefore = attempts.isUncertain;
      attempts.isUncertain |= isUncertain && exchange.mayHaveArrived();
    }
  }

  void sleep(String action, Duration time) throws InterruptedException {
    transport.awaitClose(time);
    checkOpen(action);
  }

  void checkOpen(String action) {
    if (isClosed()) {
      throw closed(action);
    }
  }

  static RaftlogException closed(String action) {
    return new RaftlogException("cannot " + action + ": the client is closed", "ABORTED");
  }
}
