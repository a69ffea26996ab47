package io.raftlog;

import java.time.Duration;

/** A route that is missing if a node is of the last release, or a proxy does not pass it. */
final class OptionalRoute {
  /** The route is tried again after this time, because the cluster may have been upgraded. */
  private static final Duration MISSING_FOR = Duration.ofMinutes(1);

  private static final int FORBIDDEN = 403;
  private static final int NOT_FOUND = 404;
  private static final int METHOD_NOT_ALLOWED = 405;

  private volatile Deadline missingUntil = Deadline.after(Duration.ZERO);

  boolean isMissing() {
    return !missingUntil.hasPassed();
  }

  /** Returns whether the failure shows that the route is missing. Such a request has no effect. */
  boolean observe(Failure failure) {
    int status = failure.responseStatus;
    boolean isDeniedByProxy = status == FORBIDDEN && !failure.details().containsKey("reason");
    if (status != NOT_FOUND && status != METHOD_NOT_ALLOWED && !isDeniedByProxy) {
      return false;
    }
    missingUntil = Deadline.after(MISSING_FOR);
    return true;
  }
}
