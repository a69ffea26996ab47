package io.raftlog;

import java.time.Instant;
import java.util.Map;

/** The first operation of a consumer that is created or reset. */
public final class ConsumerStart {
  final Object json;

  private ConsumerStart(Object json) {
    this.json = json;
  }

  /** Starts with the oldest operation that is kept. */
  public static ConsumerStart first() {
    return new ConsumerStart("first");
  }

  /** Starts with the next operation that is committed. */
  public static ConsumerStart newOperations() {
    return new ConsumerStart("new");
  }

  /** Starts at this index. */
  public static ConsumerStart index(long index) {
    if (index < 0) {
      throw new IllegalArgumentException("the index is negative: give that of an operation");
    }
    return new ConsumerStart(Map.of("index", index));
  }

  /** Starts with the first operation at or after this time. */
  public static ConsumerStart time(Instant time) {
    return new ConsumerStart(Map.of("time", time.toString()));
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof ConsumerStart start && json.equals(start.json);
  }

  @Override
  public int hashCode() {
    return json.hashCode();
  }

  @Override
  public String toString() {
    return json.toString();
  }
}
