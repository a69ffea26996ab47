package io.raftlog;

import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;

/** The failed attempts of a call since its last progress. */
class Attempts {
  private static final Duration FIRST_DELAY = Duration.ofMillis(20);

  final Cluster cluster;

  /** The last failure with a reason, or else of a handshake, says more than a later timeout. */
  Failure best;

  /** One of the attempts may have taken effect. */
  boolean isUncertain;

  /** The same holds without the latest attempt. */
  boolean wasUncertainBefore;

  /** By address, the end of its Retry-After. */
  private final Map<String, Deadline> heldUntil;

  /** The nodes whose last attempt has failed because the two sides disagree about TLS. */
  private final Set<String> mismatched = new HashSet<>();

  private long count;
  private Duration backoff = FIRST_DELAY;

  /** Of the nodes that have dropped the operations, the rejection with the longest history. */
  private Failure lacking;

  /** The nodes that may still hold these operations. */
  private Set<String> candidates;

  private Deadline candidatesDeadline;

  Attempts(Cluster cluster) {
    this(cluster, new HashMap<>());
  }

  Attempts(Cluster cluster, Map<String, Deadline> heldUntil) {
    this.cluster = cluster;
    this.heldUntil = heldUntil;
  }

  /** Returns the time until one of the nodes wants another attempt. */
  Duration heldFor() {
    return heldFor(firstReleased());
  }

  private Duration heldFor(String address) {
    Deadline end = heldUntil.get(address);
    return end == null ? Duration.ZERO : end.left();
  }

  private String firstReleased() {
    return Collections.min(
        cluster.addresses(), (one, other) -> heldFor(one).compareTo(heldFor(other)));
  }

  /** Passes over the nodes whose Retry-After has not ended. */
  String nextAddress() {
    for (int passed = 0; passed < cluster.addresses().size(); passed++) {
      String address = cluster.address();
      if (heldFor(address).isZero()) {
        return address;
      }
      cluster.leave(address);
    }
    return firstReleased();
  }

  /** Returns the request of the attempt that begins now. */
  Request prepare(Request request) {
    return request;
  }

  /** Returns the time until the next attempt, or throws if there is none. */
  Duration delayAfter(String action, String address, Failure failure) {
    if (failure.isExpired()) {
      throw failure.toException(action);
    }
    if (best == null || failure.weight() >= best.weight()) {
      best = failure;
    }
    if (failure.isTlsMismatch) {
      mismatched.add(address);
    } else {
      mismatched.remove(address);
    }
    if (!failure.retryAfter.isZero()) {
      heldUntil.put(address, Deadline.after(failure.retryAfter));
    }
    if (failure.reason().equals("OUT_OF_RANGE") && failure.status() == 410) {
      ruleOut(action, address, failure);
    } else if (failure.isFinal || mismatched.size() == cluster.addresses().size()) {
      throw failure.toException(action);
    }
    cluster.leave(address);
    count++;
    if (count % cluster.addresses().size() != 0) {
      return heldFor();
    }
    long nanos = ThreadLocalRandom.current().nextLong(backoff.toNanos() / 2, backoff.toNanos());
    backoff = Deadline.min(backoff.multipliedBy(2), Cluster.DELAY_MAX);
    return Deadline.max(Duration.ofNanos(nanos), heldFor());
  }

  private void ruleOut(String action, String address, Failure failure) {
    if (lacking == null) {
      candidates = new LinkedHashSet<>(cluster.addresses());
      candidatesDeadline = Deadline.after(cluster.timeout());
    }
    if (lacking == null || failure.number("first_index") < lacking.number("first_index")) {
      lacking = failure;
    }
    candidates.remove(address);
    if (candidates.isEmpty()) {
      throw lacking.toException(action);
    }
  }

  /** Throws if nodes have dropped the operations, and the others have not responded in time. */
  void checkHolders(String action) {
    if (lacking != null && candidatesDeadline.hasPassed()) {
      throw timedOut(action);
    }
  }

  RaftlogException timedOut(String action) {
    if (lacking != null) {
      String silent =
          String.join(", ", candidates) + " did not respond and may still hold the operations";
      String dropped =
          "the others have dropped those before index " + lacking.number("first_index");
      String message =
          "cannot %s: %s, so try again when all members are back; %s"
              .formatted(action, silent, dropped);
      return new RaftlogException(message, lacking.reason(), lacking.details(), null);
    }
    if (best == null) {
      return new RaftlogException(
          "cannot "
              + action
              + " in time: it was not sent; allow more time, or make fewer calls at once",
          "TIMED_OUT");
    }
    String message =
        "cannot %s in time; last %s; see `raftctl explain`".formatted(action, best.getMessage());
    return new RaftlogException(message, "TIMED_OUT", best.details(), best.getCause());
  }
}
