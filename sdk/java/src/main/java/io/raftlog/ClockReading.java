package io.raftlog;

import java.util.concurrent.TimeUnit;

/**
 * A time on both clocks, in milliseconds. Only the wall clock goes on while the machine is
 * suspended.
 */
record ClockReading(long monotonic, long wall) {
  static ClockReading now() {
    return new ClockReading(
        TimeUnit.NANOSECONDS.toMillis(System.nanoTime()), System.currentTimeMillis());
  }

  /** A step of the wall clock does not change this time. */
  long since(ClockReading earlier) {
    return monotonic - earlier.monotonic;
  }

  long sinceOnEitherClock(ClockReading earlier) {
    return Math.max(since(earlier), wall - earlier.wall);
  }
}
