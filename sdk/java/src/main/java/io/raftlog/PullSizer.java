package io.raftlog;

import java.util.List;

/**
 * Fits the pulls of a worker to the speed of its handlers and of its link. Pure; times are in
 * milliseconds.
 *
 * <p>A pull over HTTP has no limit in bytes. So it asks for as many operations as would fit, if
 * they are like those of the last response.
 */
final class PullSizer {
  /** The number of leases in a pull, and of operations in each. */
  record Size(int leases, int operations) {}

  /**
   * After this time, a worker gives the rest of a lease back. So other queues get a slot, and a
   * crash repeats little.
   */
  static final long LEASE_USE_MAX = 1_000;

  private static final int OPERATIONS_AT_FIRST = 2;
  private static final long OPERATIONS_GROWTH_MAX = 8;
  private static final double BYTES_MIN = 8 << 10;
  private static final double BYTES_AT_FIRST = 256 << 10;
  private static final double BYTES_MAX = 4 << 20;

  /**
   * The size of a response grows by at most this factor at a time, and shrinks by it after a
   * response that has not arrived.
   */
  private static final double BYTES_STEP = 4;

  private static final double RESPONSE_TIME_MAX = 2_000;

  /** If a pull fails this long after its wait, its response was probably on its way. */
  private static final long RESPONSE_OVERDUE = 250;

  private static final long SLACK_FACTOR = 2;
  private static final long SLACK_MAX = 120_000;

  private final int operationsMax;
  private int operations;
  private double responseBytes = BYTES_AT_FIRST;
  private double operationBytes = BYTES_MIN;
  private boolean isLimitedByBytes;
  private long slack;

  PullSizer(int operationsMax) {
    this.operationsMax = operationsMax;
    operations = Math.min(OPERATIONS_AT_FIRST, operationsMax);
  }

  Size fit(int freeSlots) {
    int room = Math.max((int) (responseBytes / operationBytes), 1);
    int leases = Math.min(freeSlots, room);
    isLimitedByBytes = room < freeSlots * operations;
    return new Size(leases, Math.min(operations, room / leases));
  }

  /**
   * The slack adds to the time limit of a pull, because a single operation cannot be made smaller.
   */
  long slack() {
    return slack;
  }

  void leaseEnded(int done, int left, long took) {
    boolean isCutShort = done > 0 && left > 0 && took >= LEASE_USE_MAX;
    // A lease that was not full says nothing about the subjects that have a backlog.
    if (isCutShort || done >= operations) {
      long fitting = done * LEASE_USE_MAX / Math.max(took, 1) + 1;
      operations =
          (int) Math.min(fitting, Math.min(operations * OPERATIONS_GROWTH_MAX, operationsMax));
    }
  }

  /** If the pull has waited, the size shrinks for no reason, and the next responses restore it. */
  void responseArrived(List<Lease> leases, long took) {
    slack = 0;
    int count = leases.stream().mapToInt(lease -> lease.operations().size()).sum();
    if (count == 0) {
      return;
    }
    double bytes = leases.stream().mapToLong(Lease::bytes).sum();
    operationBytes = bytes / count;
    double speedUp =
        Math.min(RESPONSE_TIME_MAX, leases.getFirst().extensionInterval()) / Math.max(took, 1);
    if (speedUp < 1 && bytes > BYTES_MIN) {
      responseBytes = Math.max(bytes * speedUp, BYTES_MIN);
      slack = Math.min(SLACK_FACTOR * took, SLACK_MAX);
    } else if (isLimitedByBytes && speedUp > 1) {
      responseBytes = Math.min(responseBytes * Math.min(speedUp, BYTES_STEP), BYTES_MAX);
    }
  }

  void responseMissed(long took, long wait) {
    if (took < wait + RESPONSE_OVERDUE) {
      return;
    }
    responseBytes = Math.max(Math.min(responseBytes, BYTES_AT_FIRST) / BYTES_STEP, BYTES_MIN);
    // The operations may have become larger.
    operationBytes = Math.max(operationBytes, BYTES_MIN);
    slack = Math.min(SLACK_FACTOR * took, SLACK_MAX);
  }
}
