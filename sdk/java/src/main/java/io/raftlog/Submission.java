package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Function;

/** An append on its way to the cluster, and the requests that carry it. */
record Submission(List<NewOperation> operations, Map<Filter, Long> conditions, boolean waits) {
  /** The name under which the cluster appends a submission at most once. */
  sealed interface Name permits Key, Session.Ticket {
    /** Returns the text with which a later call, also of another process, repeats it. */
    String toKey();
  }

  /** An idempotency key. */
  record Key(String toKey) implements Name {
    static Key random() {
      return new Key(UUID.randomUUID().toString());
    }
  }

  record Named(Submission submission, Name name) {}

  /** The bytes of JSON that an operation or a condition adds to its texts, approximately. */
  private static final int PART_BYTES = 40;

  /** Returns its approximate size in a request. */
  long bytes() {
    long bytes = 0;
    for (NewOperation operation : operations) {
      bytes += PART_BYTES + operation.totalBytes();
    }
    for (Filter filter : conditions.keySet()) {
      bytes += PART_BYTES + filter.length();
    }
    return bytes;
  }

  /** All submissions are in one session or have keys, and all or none wait for execution. */
  static Request toAppendsRequest(List<Named> all) {
    List<byte[]> attachments = new ArrayList<>();
    List<Object> submissions = new ArrayList<>();
    for (Named named : all) {
      var json = named.submission().toJson(operation -> operation.toJson(attachments));
      switch (named.name()) {
        case Key(String key) -> json.put("idempotency_key", key);
        case Session.Ticket ticket -> json.put("sequence", ticket.sequence());
      }
      submissions.add(json);
    }
    Map<String, Object> body = new HashMap<>(Map.of("submissions", submissions));
    if (all.getFirst().name() instanceof Session.Ticket(Session session, _)) {
      body.put("client_id", session.id);
      body.put("acknowledged_through", session.acknowledged());
    }
    Request request = all.getFirst().submission().post("/v1/appends").json(body);
    return attachments.isEmpty()
        ? request
        : request
            .header("content-type", Attachments.MEDIA_TYPE)
            .body(Attachments.attach(request.body(), attachments));
  }

  Request toSubmissionsRequest(Key key) {
    return post("/v1/submissions")
        .header("idempotency-key", new String(Json.write(key.toKey()), UTF_8))
        .json(toJson(NewOperation::toJson));
  }

  private Request post(String path) {
    Request request = Request.post("append", path);
    // The node reports the commit before the client leaves it as silent.
    return waits ? request.query("wait", "executed").query("timeout", "2s") : request;
  }

  private Map<String, Object> toJson(Function<NewOperation, Map<String, Object>> encode) {
    List<Object> encoded = new ArrayList<>();
    operations.forEach(operation -> encoded.add(encode.apply(operation)));
    List<Object> listed = new ArrayList<>();
    conditions.forEach((filter, index) -> listed.add(filter.toCondition(index)));
    return new HashMap<>(Map.of("operations", encoded, "conditions", listed));
  }
}
