package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Function;

/** All attempts of an append have one idempotency key, so the cluster appends it at most once. */
final class AppendCall {
  private final Cluster cluster;
  private final Traces traces;
  private final Append append;
  private final String key;
  private final Attempts attempts;
  private Json committed;

  AppendCall(Cluster cluster, Traces traces, Append append) {
    this.cluster = cluster;
    this.traces = traces;
    this.append = append;
    key = append.idempotencyKey.orElseGet(() -> UUID.randomUUID().toString());
    attempts = new Attempts(cluster);
  }

  <T> T run(Function<Json, T> decode) {
    Request request = toRequest(traces.attach(append.operations));
    try {
      return cluster.call(
          request, cluster.timeout(), decode.compose(this::checkExecuted), attempts);
    } catch (RaftlogException error) {
      throw withOutcome(error);
    }
  }

  private Request toRequest(List<NewOperation> operations) {
    List<Object> conditions = new ArrayList<>();
    append.conditions.forEach(
        (subject, index) -> conditions.add(Map.of("subject", subject, "unchanged_since", index)));
    List<?> encoded = operations.stream().map(NewOperation::toJson).toList();
    Request request =
        Request.post("append", "/v1/submissions")
            .header("idempotency-key", new String(Json.write(key), UTF_8))
            .json(Map.of("operations", encoded, "conditions", conditions));
    // The node reports the commit before the client leaves it as silent.
    return append.waitsForExecution
        ? request.query("wait", "executed").query("timeout", "2s")
        : request;
  }

  private Json checkExecuted(Json response) {
    if (!response.has("first_index")) {
      throw new Json.MalformedException("first_index is missing");
    }
    committed = response;
    if (!append.waitsForExecution || response.flag("executed")) {
      return response;
    }
    var failure = new Failure(response.text("detail", "it is not executed"), "NOT_EXECUTED");
    failure.isFinal = !response.text("cause", "").equals("timeout");
    throw failure;
  }

  private AppendException withOutcome(RaftlogException error) {
    if (committed != null) {
      var late =
          new RaftlogException(
              error.getMessage(), "NOT_EXECUTED", committed.asTexts(), error.getCause());
      return new AppendException(late, AppendException.Outcome.APPENDED, key);
    }
    // The leader finds a repeated key before it rejects for these two reasons.
    // Other reasons say nothing about an earlier attempt.
    if (error.reason().equals("CONDITION_FAILED")) {
      return new ConditionFailedException(error, key);
    }
    boolean isUnknown = attempts.isUncertain && !error.reason().equals("IDEMPOTENCY_KEY_REUSED");
    var outcome =
        isUnknown ? AppendException.Outcome.UNKNOWN : AppendException.Outcome.NOT_APPENDED;
    return new AppendException(error, outcome, key);
  }
}
