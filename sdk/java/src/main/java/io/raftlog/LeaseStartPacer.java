package io.raftlog;

import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Holds back pulls for a busy executor. The cluster applies {@code max_rate} when it gives a lease,
 * so leases that pile up here would begin all at once. Pure; times are in milliseconds.
 */
final class LeaseStartPacer {
  /** A longer wait for a thread stops the pulls of any consumer, since a rate may be set later. */
  private static final long WAIT_MAX = 100;

  private static final Pattern RATE = Pattern.compile("([1-9]\\d{0,17})/([smh])");
  private static final Map<String, Double> PERIODS = Map.of("s", 1e3, "m", 60e3, "h", 3_600e3);

  /** The time between two leases at the declared rate, or 0 without one. */
  private double interval;

  private double pausedUntil = Double.NEGATIVE_INFINITY;

  void setRate(Optional<String> maxRate) {
    interval =
        maxRate
            .map(RATE::matcher)
            .filter(Matcher::matches)
            .map(rate -> PERIODS.get(rate.group(2)) / Long.parseLong(rate.group(1)))
            .orElse(0.0);
  }

  /** The cluster has saved up further leases during the wait. They keep their distance. */
  void leaseBegan(long waited, long now) {
    if (waited >= WAIT_MAX) {
      pausedUntil = Math.min(Math.max(pausedUntil, now) + interval, now + waited);
    }
  }

  boolean mayPull(Collection<HeldLease> leases, ClockReading now) {
    long patience = interval > 0 ? 0 : WAIT_MAX;
    return now.monotonic() >= pausedUntil
        && leases.stream()
            .noneMatch(held ->
                held.phase == HeldLease.Phase.READY && now.since(held.phaseBegan) >= patience);
  }
}
