package io.raftlog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.raftlog.WorkerEffect.PullKind;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletionException;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;

class WorkerCoreTest {
  private final WorkerCore core = new WorkerCore(2, 64, 1_500);
  private ClockReading now = new ClockReading(0, 0);
  private WorkerEffect.Acknowledge request;
  private WorkerCore.PullAttempt attempt;
  private long task;

  WorkerCoreTest() {
    core.declared(Optional.empty());
    expect(0, "WAITING");
  }

  private void expect(long time, String... effects) {
    now = new ClockReading(time, time);
    assertEquals(List.of(effects), core.poll(now).stream().map(this::carryOut).toList());
  }

  private String carryOut(WorkerEffect effect) {
    return switch (effect) {
      case WorkerEffect.Pull(var kind) -> {
        attempt = core.beginPullAttempt(kind, now).orElseThrow();
        yield kind.name();
      }
      case WorkerEffect.Acknowledge sent -> {
        request = sent;
        yield String.join(
            ",",
            sent.acknowledgements().stream()
                .map(it -> it.outcome().action() + " " + it.doneThrough())
                .toList());
      }
      case WorkerEffect.SubmitTask(long number) -> {
        task = number;
        yield "SubmitTask";
      }
      case WorkerEffect.Warn(var warning, _) -> warning.name();
      default -> effect.getClass().getSimpleName();
    };
  }

  private void grant() {
    List<Lease.Entry> entries =
        LongStream.of(7, 8)
            .mapToObj(index ->
                new Lease.Entry(
                    "id",
                    new Operation(
                        index, Instant.EPOCH, "a", Map.of(), "", new byte[0], false, false)))
            .toList();
    core.pulled(attempt, List.of(new Lease("token", "a", 1, 0, 3_000, entries, 400)), now);
    core.pullEnded(PullKind.WAITING, now);
  }

  private HeldLease begin() {
    grant();
    expect(0, "SubmitTask", "WAITING");
    return core.taskBegan(task, now).orElseThrow();
  }

  private void respond() {
    core.acknowledged(request, token -> false, now);
  }

  @Test
  void anExtensionWithoutResponseCancelsTheHandler() {
    core.operationDone(begin());
    expect(999);
    expect(1_000, "EXTEND 7");
    expect(2_699);
    expect(2_700, "LOST_LEASE", "CancelHandler");
    expect(9_000);
  }

  @Test
  void handlersOfOneSubjectNeverOverlap() {
    HeldLease earlier = begin();
    grant();
    expect(0, "LOST_LEASE", "CancelHandler");
    core.taskEnded(earlier, Optional.empty(), now);
    expect(0, "RELEASE 0", "SubmitTask", "WAITING");
  }

  @Test
  void aLateLeaseIsConfirmedFirst() {
    expect(5_000);
    grant();
    expect(5_000, "EXTEND 0", "WAITING");
    respond();
    expect(5_000, "SubmitTask");
  }

  @Test
  void aLeaseEndsAfterASecondOrASuspension() {
    HeldLease held = begin();
    core.operationDone(held);
    assertTrue(core.mayDeliver(held, new ClockReading(999, 999)));
    assertFalse(core.mayDeliver(held, new ClockReading(1_000, 1_000)));
    assertFalse(core.mayDeliver(held, new ClockReading(0, 2_700)));
  }

  @Test
  void aStopDrainsThenCancelsThenReports() {
    HeldLease held = begin();
    core.stop(now);
    expect(0, "CLOSING");
    assertEquals(List.of(3L, 1L), List.of(attempt.number(), attempt.lastAnswered()));
    assertFalse(core.mayDeliver(held, now));
    expect(1_000, "EXTEND 0");
    respond();
    expect(1_500, "CANCELLED_BY_STOP", "CancelHandler");
    core.operationDone(held);
    core.taskEnded(held, Optional.empty(), now);
    expect(1_500, "RELEASE 7");
    expect(6_499);
    expect(6_500, "UNCONFIRMED_STOP", "Finish");
  }

  @Test
  void theEndOfTheJvmDoesNotWaitForAHandlerThatIgnoresItsCancellation() {
    HeldLease held = begin();
    core.operationDone(held);
    core.fail(now);
    expect(0, "CLOSING", "CancelHandler");
    core.pullEnded(PullKind.CLOSING, now);
    expect(9_000, "LOST_LEASE");
    core.exitBegan();
    expect(9_000, "ABANDONED_HANDLER", "EXTEND 7");
    core.taskEnded(held, Optional.empty(), now);
    respond();
    expect(9_000, "Finish");
  }

  @Test
  void leasesWithARateDoNotPileUpBehindABusyExecutor() {
    core.setRate(Optional.of("2/s"));
    grant();
    expect(0, "SubmitTask");
    expect(900);
    core.taskBegan(task, now).orElseThrow();
    expect(1_399, "EXTEND 0");
    expect(1_400, "WAITING");
  }

  @Test
  void aLeaseThatWaitsForAThreadStopsPullsAlsoWithoutAKnownRate() {
    grant();
    expect(0, "SubmitTask", "WAITING");
    core.pullEnded(PullKind.WAITING, now);
    expect(100);
    core.taskBegan(task, now).orElseThrow();
    expect(100, "WAITING");
  }

  @Test
  void aStopEndsWithTheClosingPull() {
    core.stop(now);
    expect(0, "CLOSING");
    expect(1_000);
    core.pullEnded(PullKind.CLOSING, now);
    expect(1_000, "Finish");
  }

  @Test
  void aBusyExecutorGetsNoLeasesUntilATaskBegins() {
    grant();
    expect(0, "SubmitTask", "WAITING");
    core.pullEnded(PullKind.WAITING, now);
    expect(1_000, "BUSY_EXECUTOR", "RELEASE 0", "SubmitTask");
    respond();
    expect(2_000);
    assertEquals(Optional.empty(), core.taskBegan(task, now));
    expect(2_000, "WAITING");
    // The first task was discarded, so it no longer counts.
    grant();
    expect(2_000, "SubmitTask", "WAITING");
  }

  @Test
  void aRejectedTaskIsSubmittedAgain() {
    grant();
    expect(0, "SubmitTask", "WAITING");
    core.taskRejected(task, now);
    expect(0);
    expect(50, "SubmitTask");
  }

  @Test
  void pullsFollowHandlersAndLink() {
    PullSizer sizer = new PullSizer(64);
    sizer.leaseEnded(2, 0, 1);
    assertEquals(new PullSizer.Size(1, 16), sizer.fit(1));
    sizer.responseMissed(13_000, 10_000);
    assertEquals(new PullSizer.Size(8, 1), sizer.fit(16));
    sizer.leaseEnded(1, 15, 1_050);
    assertEquals(new PullSizer.Size(1, 1), sizer.fit(1));
  }

  @Test
  void outcomesFitIntoARequest() {
    LeaseOutcome postponed =
        LeaseOutcome.of(
            new CompletionException(new PostponeException(Duration.ofDays(2), "a\nb\ud800")));
    assertEquals(
        new LeaseOutcome(LeaseOutcome.Action.POSTPONE, "a b ", Optional.of(Duration.ofDays(1))),
        postponed.afterCancellation());
    LeaseOutcome failed = LeaseOutcome.of(new AssertionError("x".repeat(5_000)));
    assertEquals(1_024, failed.error().length());
    assertEquals(LeaseOutcome.RELEASE, failed.afterCancellation());
  }

  @Test
  void warningsAreLimited() {
    WorkerLog.LineBudget budget = new WorkerLog.LineBudget();
    assertEquals(
        10, LongStream.range(0, 12).filter(time -> budget.admit("x", time).isPresent()).count());
    assertEquals(Optional.of("x (2 such lines were omitted)"), budget.admit("x", 10_000));
  }
}
