package io.raftlog;

import io.raftlog.WorkerCore.PullAttempt;
import io.raftlog.WorkerEffect.Acknowledgement;
import io.raftlog.WorkerEffect.PullKind;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;

/**
 * The requests of one worker. Each is repeated until the cluster responds or rejects it, or its
 * thread is interrupted.
 */
final class WorkerRequests {
  /** Many gateways end a request after 15 seconds. */
  private static final Duration PULL_WAIT = Duration.ofSeconds(10);

  private static final Duration CLOSING_PULL_TIMEOUT = Duration.ofSeconds(2);

  /** About the size of an operation without its data. */
  private static final int OPERATION_BYTES = 200;

  private final Cluster cluster;
  private final ConsumerDeclaration declaration;
  private final SharedWorkerCore core;
  private final WorkerLog log;
  private final WorkerName workerName = WorkerName.random();

  /** By address, the end of its Retry-After. That may be later than the end of a call. */
  private final Map<String, Deadline> heldUntil = new ConcurrentHashMap<>();

  WorkerRequests(
      Cluster cluster, ConsumerDeclaration declaration, SharedWorkerCore core, WorkerLog log) {
    this.cluster = cluster;
    this.declaration = declaration;
    this.core = core;
    this.log = log;
  }

  ConsumerStatus declare() {
    Request request = declaration.toRequest().ofWorker(workerName);
    Supplier<ConsumerStatus> call =
        () ->
            cluster.call(
                request, cluster.timeout(), ConsumerStatus::new, new Attempts(cluster, heldUntil));
    // At the start, an address that is not of a node is wrong, and so is a start that is gone.
    // Later, both may pass.
    return outlastOutages(call, Set.of("", "OUT_OF_RANGE"));
  }

  /** Gives the leases to the core. */
  void pull(PullKind kind) {
    try {
      PullResponse response =
          kind == PullKind.CLOSING
              ? pullOnce(kind, Duration.ZERO, CLOSING_PULL_TIMEOUT)
              : outlastOutages(
                  () ->
                      pullOnce(
                          kind,
                          PULL_WAIT,
                          cluster
                              .timeout()
                              .plusMillis(core.get((state, now) -> state.pullSlack()))),
                  Set.of());
      core.update((state, now) -> state.pulled(response.attempt(), response.leases(), now));
    } catch (CancellationException stopped) {
      // The closing pull takes over.
    } catch (RaftlogException failure) {
      // Without the closing pull, its leases expire.
      if (kind == PullKind.WAITING) {
        throw failure;
      }
    }
  }

  private record PullResponse(PullAttempt attempt, List<Lease> leases) {}

  private PullResponse pullOnce(PullKind kind, Duration wait, Duration timeout) {
    PullAttempts attempts = new PullAttempts(kind, wait);
    List<Lease> leases =
        cluster.call(
            request("pull from", "/pull").waiting(wait),
            timeout,
            json -> json.list("leases").stream().map(this::readLease).toList(),
            attempts);
    return new PullResponse(attempts.latest, leases);
  }

  private Lease readLease(Json json) {
    List<Json> operations = json.list("operations");
    List<Lease.Entry> entries =
        operations.stream()
            .map(entry -> new Lease.Entry(entry.text("id"), Operation.fromJson(entry)))
            .toList();
    long bytes =
        operations.stream()
            .mapToLong(entry ->
                OPERATION_BYTES + entry.text("data", entry.text("data_base64", "")).length())
            .sum();
    Duration timeout =
        WireDurations.read(json, "lease_timeout")
            .orElseThrow(() -> new Json.MalformedException("lease_timeout is missing"));
    return new Lease(
        json.text("token"),
        json.text("subject", ""),
        count(json, "attempt"),
        count(json, "postponements"),
        timeout.toMillis(),
        entries,
        bytes);
  }

  private static int count(Json json, String name) {
    return (int) Math.min(json.number(name, 0), Integer.MAX_VALUE);
  }

  private final class PullAttempts extends WorkerAttempts {
    private final PullKind kind;
    private final Deadline waitEnds;
    private PullAttempt latest;
    private long wait;

    PullAttempts(PullKind kind, Duration wait) {
      super(WorkerRequests.this.cluster, WorkerRequests.this.heldUntil);
      this.kind = kind;
      waitEnds = Deadline.after(wait);
    }

    @Override
    Request prepare(Request request) {
      latest =
          core.get((state, now) -> state.beginPullAttempt(kind, now))
              .orElseThrow(CancellationException::new);
      // A repeated pull waits only for the rest of its time. So it ends in time, also if a gateway
      // cuts each long request.
      wait = Math.max(waitEnds.left().toMillis(), 0);
      Map<String, Object> body = new HashMap<>(declaration.fields());
      body.keySet().retainAll(Set.of("subjects", "prefixes", "delay"));
      body.put("number", latest.number());
      body.put("last_answered", latest.lastAnswered());
      return request
          .query("leases", latest.size().leases())
          .query("max", latest.size().operations())
          .query("wait", wait + "ms")
          .waiting(Duration.ofMillis(wait + latest.slack()))
          .json(body);
    }

    @Override
    Duration delayAfter(String action, String address, Failure failure) {
      if (failure.reason().isEmpty()) {
        core.update((state, now) -> state.pullMissed(latest, wait, now));
      }
      return super.delayAfter(action, address, failure);
    }
  }

  /** Returns the tokens that are lost. */
  Set<String> acknowledge(List<Acknowledgement> acknowledgements) {
    Request request =
        request("acknowledge to", "/ack")
            .json(Map.of("acks", acknowledgements.stream().map(WorkerRequests::toJson).toList()));
    return outlastOutages(
        () ->
            cluster.call(
                request, cluster.timeout(), this::readLost, new WorkerAttempts(cluster, heldUntil)),
        Set.of());
  }

  private Set<String> readLost(Json response) {
    return Set.copyOf(response.list("lost").stream().map(Json::asText).toList());
  }

  private static Map<String, Object> toJson(Acknowledgement acknowledgement) {
    LeaseOutcome outcome = acknowledgement.outcome();
    Map<String, Object> json = new HashMap<>();
    json.put("token", acknowledgement.held().lease.token());
    json.put("action", outcome.action().name().toLowerCase(Locale.ROOT));
    json.put("done_through", acknowledgement.doneThrough());
    if (!outcome.error().isEmpty()) {
      json.put("error", outcome.error());
    }
    outcome.delay().ifPresent(delay -> json.put("delay", WireDurations.write(delay)));
    return json;
  }

  private Request request(String verb, String subpath) {
    return Consumers.command(verb, declaration.name(), subpath).ofWorker(workerName);
  }

  private <T> T outlastOutages(Supplier<T> call, Set<String> alsoFinal) {
    while (true) {
      try {
        return call.get();
      } catch (RaftlogException failure) {
        if (WorkerAttempts.FINAL_REASONS.contains(failure.reason())
            || alsoFinal.contains(failure.reason())) {
          throw failure;
        }
        log.warn(WorkerWarning.OUTAGE, failure.getMessage());
      }
      try {
        Thread.sleep(Cluster.DELAY_MAX);
      } catch (InterruptedException ended) {
        Thread.currentThread().interrupt();
        throw new CancellationException();
      }
    }
  }
}
