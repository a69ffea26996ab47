package io.raftlog;

import java.util.stream.Stream;

/**
 * The state of a subject in a consumer. An {@link OpenQueue} is ready, leased, waiting or parked.
 */
public enum QueueState {
  /** The queue waits for a worker. */
  READY,
  /** A worker has the queue. */
  LEASED,
  /** The queue waits for a backoff or a delay. */
  WAITING,
  /** The queue waits until somebody retries or drops its operation. */
  PARKED,
  /** All operations of the subject are done. */
  DONE,
  /** The next operation waits for the delay of the consumer. */
  SCHEDULED,
  /** The position has not reached the next operation. */
  BEHIND,
  /** The cluster has a state that this version of the SDK does not know. */
  UNKNOWN;

  static QueueState of(String name) {
    return Stream.of(values())
        .filter(state -> state.name().equalsIgnoreCase(name))
        .findAny()
        .orElse(UNKNOWN);
  }
}
