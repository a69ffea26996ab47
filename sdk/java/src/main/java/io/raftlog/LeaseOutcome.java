package io.raftlog;

import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The action that a worker reports for a lease. The error is empty if there is none. */
record LeaseOutcome(Action action, String error, Optional<Duration> delay) {
  enum Action {
    ACK,
    NACK,
    POSTPONE,
    PARK,
    RELEASE,
    EXTEND
  }

  static final LeaseOutcome ACK = new LeaseOutcome(Action.ACK, "", Optional.empty());
  static final LeaseOutcome RELEASE = new LeaseOutcome(Action.RELEASE, "", Optional.empty());
  static final LeaseOutcome EXTEND = new LeaseOutcome(Action.EXTEND, "", Optional.empty());
  static final LeaseOutcome UNEXPLAINED_FAILURE =
      new LeaseOutcome(Action.NACK, "an error without a text", Optional.empty());

  private static final Duration RETRY_DELAY_MAX = Duration.ofHours(1);
  private static final Duration POSTPONEMENT_MAX = Duration.ofDays(1);

  /** Causes can form a cycle. */
  private static final int CAUSES_MAX = 8;

  /** The cluster keeps as many bytes of an error. */
  private static final int ERROR_LENGTH_MAX = 1_024;

  /** These include half of a surrogate pair, for which a node would reject the whole request. */
  private static final Pattern UNPRINTABLE =
      Pattern.compile("[\\p{Cc}\\p{Cs}\\u2028-\\u202e\\u2066-\\u2069]+");

  /**
   * Returns the outcome of a handler that has thrown. Futures and proxies wrap exceptions, so the
   * causes count too.
   */
  static LeaseOutcome of(Throwable thrown) {
    try {
      List<Throwable> chain =
          Stream.iterate(thrown, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).toList();
      return chain.stream()
          .flatMap(link -> chosenBy(link).stream())
          .findFirst()
          .orElseGet(() -> failure(chain));
    } catch (RuntimeException | Error brokenException) {
      return UNEXPLAINED_FAILURE;
    }
  }

  private static Optional<LeaseOutcome> chosenBy(Throwable thrown) {
    String error = oneLine(Objects.toString(thrown.getMessage(), ""));
    return Optional.ofNullable(
        switch (thrown) {
          case ParkException _ -> new LeaseOutcome(Action.PARK, error, Optional.empty());
          case RetryAfterException retry ->
              new LeaseOutcome(Action.NACK, error, upTo(RETRY_DELAY_MAX, retry.delay()));
          case PostponeException postpone ->
              new LeaseOutcome(Action.POSTPONE, error, upTo(POSTPONEMENT_MAX, postpone.delay()));
          default -> null;
        });
  }

  private static LeaseOutcome failure(List<Throwable> chain) {
    List<String> texts = chain.stream().map(link -> oneLine(link.toString())).toList();
    return new LeaseOutcome(
        Action.NACK, oneLine(String.join("; caused by ", texts)), Optional.empty());
  }

  /** The cluster rejects a whole request for one delay that is out of range. */
  private static Optional<Duration> upTo(Duration limit, Duration delay) {
    return Optional.of(delay.isNegative() ? Duration.ZERO : Collections.min(List.of(limit, delay)));
  }

  /** Makes foreign text safe for a request and for a log. */
  static String oneLine(String text) {
    return UNPRINTABLE
        .matcher(text.substring(0, Math.min(text.length(), ERROR_LENGTH_MAX)))
        .replaceAll(" ");
  }

  /** A cancelled handler has not failed by throwing, unless it chose its outcome. */
  LeaseOutcome afterCancellation() {
    return isChosen() ? this : RELEASE;
  }

  boolean isChosen() {
    return action == Action.PARK || delay.isPresent();
  }

  boolean isFailure() {
    return action == Action.NACK || action == Action.PARK;
  }
}
