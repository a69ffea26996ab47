package io.raftlog;

import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.List;
import java.util.Optional;

/**
 * A committed append.
 *
 * @param firstIndex the index of its first operation, which the others follow
 * @param time the time of its operations; the epoch in the rare case that the leader no longer
 *     knows it when a retry arrives
 * @param results after {@link Append.Builder#waitForExecution}, each operation's result if it has
 *     one
 */
public record Appended(long firstIndex, Instant time, List<Optional<byte[]>> results) {
  /** Copies the list. */
  public Appended {
    results = List.copyOf(results);
  }

  static Appended fromJson(Json json) {
    List<Json> results = json.has("results") ? json.list("results") : List.of();
    return new Appended(
        json.number("first_index"),
        json.time("time").orElse(Instant.EPOCH),
        results.stream().map(Appended::toResult).toList());
  }

  private static Optional<byte[]> toResult(Json json) {
    return json.isNull() ? Optional.empty() : Optional.of(json.bytes("result"));
  }

  private List<Object> values() {
    return List.of(
        firstIndex, time, results.stream().map(result -> result.map(ByteBuffer::wrap)).toList());
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Appended appended && values().equals(appended.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  /** Omits the results, which may be personal. */
  @Override
  public String toString() {
    return "Appended[firstIndex=" + firstIndex + ", time=" + time + "]";
  }
}
