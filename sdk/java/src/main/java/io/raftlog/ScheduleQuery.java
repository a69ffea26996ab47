package io.raftlog;

import static java.util.Objects.requireNonNull;

import java.util.Map;
import java.util.TreeMap;

/** Selects a page of pending schedules. It is immutable. */
public final class ScheduleQuery {
  final Map<String, Object> parameters;

  private ScheduleQuery(Map<String, Object> parameters) {
    this.parameters = new TreeMap<>(parameters);
  }

  /** Returns a builder for all schedules. */
  public static Builder builder() {
    return new Builder();
  }

  ScheduleQuery continuedAfter(String last) {
    var next = new TreeMap<>(parameters);
    next.put("after", last);
    return new ScheduleQuery(next);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof ScheduleQuery query && parameters.equals(query.parameters);
  }

  @Override
  public int hashCode() {
    return parameters.hashCode();
  }

  @Override
  public String toString() {
    return "ScheduleQuery" + parameters;
  }

  /** Builds a {@link ScheduleQuery}, with at most one of a subject and a prefix. */
  public static final class Builder {
    private final Map<String, Object> parameters = new TreeMap<>();

    private Builder() {}

    /** Selects the schedules of one subject. */
    public Builder subject(String subject) {
      parameters.put("subject", requireNonNull(subject, "subject"));
      return this;
    }

    /** Selects the schedules of the subjects with this prefix. */
    public Builder prefix(String prefix) {
      parameters.put("prefix", prefix.isEmpty() ? null : prefix);
      return this;
    }

    /** Sets the size of a page: 100 by default, and at most 1,000. */
    public Builder limit(int limit) {
      parameters.put("limit", limit);
      return this;
    }

    /**
     * Omits the schedules that were set before this index. A log that has dropped operations needs
     * it.
     */
    public Builder from(long index) {
      parameters.put("from", index);
      return this;
    }

    /** Returns the query. */
    public ScheduleQuery build() {
      return new ScheduleQuery(parameters);
    }
  }
}
