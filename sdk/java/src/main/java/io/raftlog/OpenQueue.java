package io.raftlog;

import java.time.Instant;
import java.util.Optional;

/** A subject with unfinished operations before the position of its consumer. */
public final class OpenQueue {
  private final Json json;

  OpenQueue(Json json) {
    this.json = json;
  }

  /** Returns the subject, which is empty with the order {@code LOG}. */
  public String subject() {
    return json.text("subject", "");
  }

  /** Returns the index of the next operation. */
  public long index() {
    return json.number("index", 0);
  }

  /** Returns the state of the next operation. */
  public QueueState state() {
    return QueueState.of(json.text("state", ""));
  }

  /** Returns the number of failed attempts of the next operation. */
  public long attempts() {
    return json.number("attempts", 0);
  }

  /** Returns the error of the last attempt, or an empty string. */
  public String error() {
    return json.text("error", "");
  }

  /** Returns whether the queue waits because a handler has postponed it. */
  public boolean postponed() {
    return json.flag("postponed");
  }

  /** Returns the number of postponements since the last progress. */
  public long postponements() {
    return json.number("postponements", 0);
  }

  /** Returns the time at which a waiting queue becomes ready. */
  public Optional<Instant> nextAttemptTime() {
    return json.time("next_attempt_time");
  }

  /** Returns whether no member keeps the next operation. */
  public boolean outOfRange() {
    return json.flag("out_of_range");
  }

  /** Returns the worker that has the lease. */
  public Optional<String> worker() {
    return json.optionalText("worker");
  }

  /** Returns the time at which the lease began. */
  public Optional<Instant> leasedSince() {
    return json.time("leased_since");
  }

  /** Returns the worker whose handler still runs after its lease was ended. */
  public Optional<String> waitsFor() {
    return json.optionalText("waits_for");
  }

  /** Returns whether two leases in a row have expired, so that the operation may kill workers. */
  public boolean suspect() {
    return json.flag("suspect");
  }

  @Override
  public String toString() {
    return "OpenQueue[subject=%s, index=%s, state=%s, attempts=%s, error=%s]"
        .formatted(subject(), index(), state(), attempts(), error());
  }
}
