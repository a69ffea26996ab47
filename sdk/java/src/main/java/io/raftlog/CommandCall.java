package io.raftlog;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Stream;

/** Reads, lets a function decide, and appends if nothing that it has read has changed. */
final class CommandCall {
  /** The calls that a command makes. Each ends by the deadline. */
  interface Log {
    History read(Selection selection, Deadline deadline);

    Appended append(Append append, Deadline deadline);

    void sleep(Duration time);
  }

  private static final Duration FIRST_BACKOFF = Duration.ofMillis(2);
  private static final Duration BACKOFF_MAX = Duration.ofMillis(250);
  private static final Set<String> CONFLICTS = Set.of("CONDITION_FAILED", "CONDITION_TOO_OLD");

  private final Log log;
  private final Selection selection;
  private final CommandOptions options;
  private final Deadline deadline;
  private final Deadline lastStart;
  private Duration backoffLimit = FIRST_BACKOFF;

  /** Both are null at first. */
  private History seen;

  private RaftlogException conflict;

  CommandCall(Log log, Selection selection, CommandOptions options, Duration timeout) {
    if (selection.filter.isEmpty()) {
      throw new IllegalArgumentException(
          "the filter of a command is empty: give a subject, a prefix or tags, or append with a"
              + " condition on Selection.all()");
    }
    if (!selection.equals(Selection.builder(selection.filter).build())) {
      throw new IllegalArgumentException(
          "a command reads all operations of its filter: give only subjects, prefixes and tags");
    }
    this.log = log;
    this.selection = selection;
    this.options = options;
    deadline = Deadline.after(timeout);
    lastStart = Deadline.after(timeout.minus(Cluster.attemptMin(timeout)));
  }

  <E extends Exception> CommandResult run(Decider<E> decider) throws E {
    for (int attempt = 0; attempt < options.maxAttempts; attempt++) {
      if (conflict != null && !backOff()) {
        break;
      }
      try {
        seen = conflict instanceof ConditionFailedException ? readNew() : readAll();
      } catch (ExpiredException expired) {
        conflict = expired;
        continue;
      }
      List<NewOperation> operations = withSubject(decider.decide(seen.operations()));
      if (operations.isEmpty()) {
        return new CommandResult(operations, Optional.empty(), seen.operations());
      }
      if (lastStart.hasPassed()) {
        break;
      }
      Append.Builder append =
          options.toAppend().addAll(operations).unchangedSince(selection, seen.searchedThrough());
      try {
        Appended appended = log.append(append.build(), deadline);
        return new CommandResult(operations, Optional.of(appended), seen.operations());
      } catch (AppendException error) {
        // After an unknown outcome, another attempt could append a second time.
        if (error.outcome() != AppendException.Outcome.NOT_APPENDED
            || !CONFLICTS.contains(error.reason())) {
          throw error;
        }
        conflict = error;
      }
    }
    throw conflict != null
        ? conflict
        : new RaftlogException(
            "cannot run the command in time: its read and its function took too long, so raise the"
                + " timeout; nothing was appended",
            "TIMED_OUT");
  }

  /** Returns false at once if no time would be left for another attempt. */
  private boolean backOff() {
    var backoff = Duration.ofNanos(ThreadLocalRandom.current().nextLong(backoffLimit.toNanos()));
    if (backoff.compareTo(lastStart.left()) >= 0) {
      return false;
    }
    backoffLimit = Deadline.min(backoffLimit.multipliedBy(2), BACKOFF_MAX);
    log.sleep(backoff);
    return true;
  }

  private History readAll() {
    return log.read(selection, deadline);
  }

  private History readNew() {
    Selection rest =
        Selection.builder(selection.filter)
            .from(seen.searchedThrough() + 1)
            .expiredThrough(seen.expiredThrough(), seen.expiryChecksum())
            .build();
    History news = log.read(rest, deadline);
    return new History(
        Stream.concat(seen.operations().stream(), news.operations().stream()).toList(),
        news.searchedThrough(),
        news.expiredThrough(),
        news.expiryChecksum());
  }

  private List<NewOperation> withSubject(List<NewOperation> decided) {
    requireNonNull(decided, "the function of a command has returned null: return List.of()");
    String subject = selection.filter.onlySubject().orElse("");
    return decided.stream()
        .map(
            operation -> operation.subject().isEmpty() ? operation.withSubject(subject) : operation)
        .toList();
  }
}
