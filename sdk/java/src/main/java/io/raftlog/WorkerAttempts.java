package io.raftlog;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The attempts of a call of a worker that has declared its consumer. */
class WorkerAttempts extends Attempts {
  /** These rejections end a worker. */
  static final Set<String> FINAL_REASONS =
      Set.of(
          "NO_SUCH_CONSUMER",
          "CONSUMER_DIFFERS",
          "TOO_MANY_CONSUMERS",
          "FORBIDDEN",
          "UNAUTHENTICATED",
          "INVALID_REQUEST",
          "FEATURE_UNAVAILABLE",
          "ABORTED");

  /**
   * A planned change of leader takes a moment, in which deliveries pause. So for about two seconds,
   * the delay does not grow.
   */
  private static final Duration PROMPT_DELAY = Duration.ofMillis(40);

  private static final int PROMPT_RETRIES_MAX = 60;

  private int promptRetries;

  WorkerAttempts(Cluster cluster, Map<String, Deadline> heldUntil) {
    super(cluster, heldUntil);
  }

  @Override
  Duration delayAfter(String action, String address, Failure failure) {
    boolean isOfCluster = failure.details().containsKey("reason");
    // A gateway denies every request while its authorizer is down.
    if (!isOfCluster && FINAL_REASONS.contains(failure.reason())) {
      failure.isFinal = false;
    }
    if (!isOfCluster
        || failure.isFinal
        || failure.reason().equals("BACKPRESSURE")
        || promptRetries == PROMPT_RETRIES_MAX) {
      return super.delayAfter(action, address, failure);
    }
    // This passes over Retry-After, in which a node asks for a whole second, whatever has failed.
    promptRetries++;
    best = failure;
    cluster.leave(address);
    return Collections.max(List.of(PROMPT_DELAY, heldFor()));
  }
}
