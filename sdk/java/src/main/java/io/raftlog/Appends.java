package io.raftlog;

import java.time.Duration;
import java.util.List;
import java.util.Optional;

/** The state that the appends of a client share, and their way through {@code POST /v1/appends}. */
final class Appends implements SharedRequest.Codec<Submission.Named, Json> {
  /** Longer submissions gain nothing from a shared request. */
  private static final int SHARED_BYTES_MAX = 64 << 10;

  /** A request stays well below the 1 MiB that proxies often allow. */
  private static final int REQUEST_BYTES_MAX = 256 << 10;

  private static final Duration STUCK_AFTER = Duration.ofSeconds(1);
  private static final int TOO_LARGE = 413;

  final OptionalRoute route = new OptionalRoute();
  final Sessions sessions;
  private final Cluster cluster;
  private final Sharing<Submission.Named, Json> sharing;

  Appends(Cluster cluster) {
    this.cluster = cluster;
    sessions = new Sessions(cluster);
    sharing = new Sharing<>(cluster.transport(), this, REQUEST_BYTES_MAX, STUCK_AFTER);
  }

  /**
   * Makes one attempt. An append that waits for execution shares no request, because a slow
   * operation would hold up the results of the others.
   */
  Json send(Submission.Named named, String address, Deadline end, Attempts attempts)
      throws InterruptedException {
    Sharing.OwnRequest<Json> alone =
        () ->
            cluster.exchange(address, encode(List.of(named)), end, Appends::onlyOutcome, attempts);
    long bytes = named.submission().bytes();
    String kind = named.name() instanceof Session.Ticket ticket ? ticket.session().id : "";
    Json outcome =
        named.submission().waits() || bytes > SHARED_BYTES_MAX
            ? alone.send()
            : sharing.run(new Sharing.Part<>(address, kind, named, bytes), end, attempts, alone);
    if (!outcome.has("problem")) {
      return outcome;
    }
    Failure failure = Failure.ofItem(address, outcome.get("problem"));
    attempts.isUncertain |= failure.isUncertain;
    throw failure;
  }

  private static Json onlyOutcome(Response response) {
    List<Json> outcomes = response.json().list("outcomes");
    if (outcomes.size() != 1) {
      throw new Json.MalformedException("it lacks an outcome for each item");
    }
    return outcomes.getFirst();
  }

  @Override
  public Request encode(List<Submission.Named> submissions) {
    return Submission.toAppendsRequest(submissions);
  }

  @Override
  public List<Optional<Json>> decode(Response response) {
    return response.json().list("outcomes").stream().map(Optional::of).toList();
  }

  /** A proxy may still pass the submissions one by one. */
  @Override
  public boolean isRepeatedAlone(Failure failure) {
    return failure.responseStatus == TOO_LARGE;
  }
}
