package io.raftlog;

import static io.raftlog.AppendException.Outcome.NOT_APPENDED;
import static io.raftlog.AppendException.Outcome.UNKNOWN;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The rules of a command, with a log that answers as it is told. */
class CommandTest {
  private static final Duration PATIENCE = Duration.ofMinutes(1);
  private static final Selection COURSE = Selection.tags("course:1");
  private static final List<NewOperation> ENROLLED = List.of(NewOperation.of("", "enrolled"));
  private static final Appended APPENDED = new Appended(99, Instant.EPOCH, List.of());

  private static final class ScriptedLog implements CommandCall.Log {
    /** An empty one has expired. */
    final Deque<Optional<History>> histories = new ArrayDeque<>();

    final Deque<AppendException> failures = new ArrayDeque<>();
    final List<Selection> selections = new ArrayList<>();
    final List<Append> appends = new ArrayList<>();
    final List<Duration> sleeps = new ArrayList<>();

    @Override
    public History read(Selection selection, Deadline deadline) {
      selections.add(selection);
      return (histories.isEmpty() ? history(0) : histories.remove())
          .orElseThrow(() -> new ExpiredException("", new Failure("", "OUT_OF_RANGE")));
    }

    @Override
    public Appended append(Append append, Deadline deadline) {
      appends.add(append);
      if (!failures.isEmpty()) {
        throw failures.remove();
      }
      return APPENDED;
    }

    @Override
    public void sleep(Duration time) {
      sleeps.add(time);
    }
  }

  private final ScriptedLog log = new ScriptedLog();

  private static Optional<History> history(long searchedThrough, long... indexes) {
    List<Operation> operations =
        LongStream.of(indexes)
            .mapToObj(
                it -> new Operation(it, Instant.EPOCH, "", Map.of(), "", new byte[1], false, false))
            .toList();
    return Optional.of(new History(operations, searchedThrough, 1, 7));
  }

  private static AppendException conflict() {
    return new ConditionFailedException(new RaftlogException("", "CONDITION_FAILED"), "key");
  }

  private static AppendException refused(String reason, AppendException.Outcome outcome) {
    return new AppendException(new RaftlogException("", reason), outcome, "key");
  }

  private static Selection courseFrom(long index) {
    return Selection.builder().tags("course:1").from(index).expiredThrough(1, 7).build();
  }

  private CommandCall command(Selection filter) {
    return new CommandCall(log, filter, CommandOptions.DEFAULT, PATIENCE);
  }

  @Test
  void itReadsOnlyWhatIsNewAfterAConflictAndAllOnceThatIsTooOldOrHasExpired() {
    log.histories.addAll(
        List.of(
            history(5, 2), history(8, 6), history(10, 6, 9), Optional.empty(), history(13, 12)));
    log.failures.addAll(
        List.of(conflict(), refused("CONDITION_TOO_OLD", NOT_APPENDED), conflict()));
    List<List<Long>> seen = new ArrayList<>();
    CommandResult result =
        command(COURSE)
            .run(operations -> {
              seen.add(operations.stream().map(Operation::index).toList());
              return ENROLLED;
            });
    List<Operation> last = history(13, 12).orElseThrow().operations();
    assertEquals(new CommandResult(ENROLLED, Optional.of(APPENDED), last), result);
    assertEquals(List.of(List.of(2L), List.of(2L, 6L), List.of(6L, 9L), List.of(12L)), seen);
    assertEquals(List.of(COURSE, courseFrom(6), COURSE, courseFrom(11), COURSE), log.selections);
    assertEquals(
        LongStream.of(5, 8, 10, 13).mapToObj(index -> Map.of(COURSE.filter, index)).toList(),
        log.appends.stream().map(append -> append.conditions).toList());
  }

  @Test
  void itRepeatsNeitherAnUnknownOutcomeNorAnotherRefusal() {
    for (var failure :
        List.of(refused("CONDITION_TOO_OLD", UNKNOWN), refused("FORBIDDEN", NOT_APPENDED))) {
      log.failures.add(failure);
      assertSame(
          failure, assertThrows(AppendException.class, () -> command(COURSE).run(_ -> ENROLLED)));
    }
  }

  @Test
  void theExceptionOfItsFunctionEndsIt() {
    for (Exception own : List.of(new IOException(), conflict())) {
      Decider<Exception> failing =
          _ -> {
            throw own;
          };
      assertSame(own, assertThrows(Exception.class, () -> command(COURSE).run(failing)));
    }
    assertEquals(List.of(COURSE, COURSE), log.selections);
    assertEquals(List.of(), log.appends);
  }

  @Test
  void itEndsWithItsLastConflictAfterBoundedWaits() {
    List<AppendException> conflicts = Stream.generate(CommandTest::conflict).limit(65).toList();
    log.failures.addAll(conflicts);
    assertSame(
        conflicts.get(63),
        assertThrows(AppendException.class, () -> command(COURSE).run(_ -> ENROLLED)));
    assertEquals(63, log.sleeps.size());
    assertTrue(log.sleeps.getFirst().toMillis() < 2);
    long longest = log.sleeps.stream().mapToLong(Duration::toMillis).max().orElseThrow();
    assertTrue(longest > 125 && longest < 250, log.sleeps::toString);
  }

  @Test
  void itDoesNotAppendAfterItsTime() {
    var late = new CommandCall(log, COURSE, CommandOptions.DEFAULT, Duration.ZERO);
    assertEquals(
        "TIMED_OUT", assertThrows(RaftlogException.class, () -> late.run(_ -> ENROLLED)).reason());
    assertEquals(List.of(), log.appends);
  }

  @Test
  void itsAppendHasItsOptionsAndItsSubject() {
    var options = CommandOptions.builder().idempotencyKey("key").waitForExecution().build();
    var other = NewOperation.of("b", "x");
    new CommandCall(log, Selection.subject("a"), options, PATIENCE)
        .run(_ -> List.of(NewOperation.of("", "x").withTags("t"), other));
    var expected =
        Append.builder().add(NewOperation.of("a", "x").withTags("t"), other).unchangedSince("a", 0);
    assertEquals(List.of(expected.idempotencyKey("key").waitForExecution().build()), log.appends);
  }

  @Test
  void itNeedsAFilterWithoutARange() {
    for (var selection :
        List.of(Selection.all(), Selection.builder().subjects("a").last(1).build())) {
      assertThrows(IllegalArgumentException.class, () -> command(selection));
    }
  }
}
