package io.raftlog;

import java.time.Duration;

/** A moment on the monotonic clock. */
record Deadline(long nanoTime) {
  static Deadline after(Duration duration) {
    return new Deadline(
        System.nanoTime() + max(min(duration, Cluster.FOREVER), Duration.ZERO).toNanos());
  }

  static Duration min(Duration one, Duration other) {
    return one.compareTo(other) <= 0 ? one : other;
  }

  static Duration max(Duration one, Duration other) {
    return one.compareTo(other) >= 0 ? one : other;
  }

  Duration left() {
    return Duration.ofNanos(Math.max(nanoTime - System.nanoTime(), 0));
  }

  boolean hasPassed() {
    return nanoTime - System.nanoTime() <= 0;
  }
}
