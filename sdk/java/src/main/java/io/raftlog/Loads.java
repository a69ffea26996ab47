package io.raftlog;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * The loads of a client. A load is a read of exact subjects or of tags, whose first attempt shares
 * {@code POST /v1/reads} with concurrent ones. If that does not serve it, it makes a request of its
 * own, and so gets its own error.
 */
final class Loads implements SharedRequest.Codec<Map<String, ?>, ReadPage> {
  /** In characters of URLs. A request stays below the node's 128 KiB despite escapes. */
  private static final int REQUEST_LENGTH_MAX = 24 << 10;

  private static final int LOAD_LENGTH_MAX = 8 << 10;
  private static final Duration STUCK_AFTER = Duration.ofMillis(250);

  private final OptionalRoute route = new OptionalRoute();
  private final Sharing<Map<String, ?>, ReadPage> sharing;

  Loads(Transport transport) {
    sharing = new Sharing<>(transport, this, REQUEST_LENGTH_MAX, STUCK_AFTER);
  }

  /** Returns the first page of any read. The request is the one that it would make by itself. */
  ReadPage firstPage(Cluster cluster, Selection selection, Request request) {
    var attempts = new Attempts(cluster);
    // The URL has the same content as the JSON.
    int length = request.target().length();
    Optional<Map<String, ?>> load = selection.toLoad().filter(_ -> length <= LOAD_LENGTH_MAX);
    Cluster.Attempt<ReadPage> attempt =
        (address, _, end) -> {
          Sharing.OwnRequest<ReadPage> alone =
              () -> cluster.exchange(address, request, end, ReadPage::fromResponse, attempts);
          if (load.isEmpty() || attempts.best != null || route.isMissing()) {
            return alone.send();
          }
          var part = new Sharing.Part<Map<String, ?>>(address, "", load.get(), length);
          return sharing.run(part, end, attempts, alone);
        };
    return cluster.callWith(request, cluster.timeout(), attempt, attempts);
  }

  @Override
  public Request encode(List<Map<String, ?>> loads) {
    return Request.post("read", "/v1/reads")
        .header("accept", Attachments.ACCEPTED)
        .json(Map.of("reads", loads));
  }

  @Override
  public List<Optional<ReadPage>> decode(Response response) {
    var body = Attachments.detach(response.body());
    return body.document().list("outcomes").stream()
        .map(outcome ->
            outcome.has("operations")
                ? Optional.of(ReadPage.fromJson(outcome, body))
                : Optional.<ReadPage>empty())
        .toList();
  }

  @Override
  public boolean isRepeatedAlone(Failure failure) {
    return route.observe(failure) || failure.isFinal;
  }
}
