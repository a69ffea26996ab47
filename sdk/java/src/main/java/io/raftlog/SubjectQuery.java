package io.raftlog;

import java.util.Map;
import java.util.TreeMap;

/** Selects a page of subjects. It is immutable. */
public final class SubjectQuery {
  final Map<String, Object> parameters;

  private SubjectQuery(Map<String, Object> parameters) {
    this.parameters = new TreeMap<>(parameters);
  }

  /** Returns a builder for all subjects. */
  public static Builder builder() {
    return new Builder();
  }

  SubjectQuery continuedAfter(String last, long searchedThrough) {
    var next = new Builder();
    next.parameters.putAll(parameters);
    return next.after(last).to(searchedThrough).build();
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof SubjectQuery query && parameters.equals(query.parameters);
  }

  @Override
  public int hashCode() {
    return parameters.hashCode();
  }

  @Override
  public String toString() {
    return "SubjectQuery" + parameters;
  }

  /** Builds a {@link SubjectQuery}. */
  public static final class Builder {
    private final Map<String, Object> parameters = new TreeMap<>();

    private Builder() {}

    /** Selects the subjects with this prefix. */
    public Builder prefix(String prefix) {
      parameters.put("prefix", prefix.isEmpty() ? null : prefix);
      return this;
    }

    /** Selects the subjects after this one, in byte order. */
    public Builder after(String subject) {
      parameters.put("after", subject.isEmpty() ? null : subject);
      return this;
    }

    /** Sets the size of a page: 100 by default, and at most 1,000. */
    public Builder limit(int limit) {
      parameters.put("limit", limit);
      return this;
    }

    /** Ignores the operations before this index. */
    public Builder from(long index) {
      parameters.put("from", index);
      return this;
    }

    /** Ignores the operations after this index. */
    public Builder to(long index) {
      parameters.put("to", index);
      return this;
    }

    /** Adds the latest operation of each subject. */
    public Builder withOperations() {
      parameters.put("data", true);
      return this;
    }

    /** Returns the query. */
    public SubjectQuery build() {
      return new SubjectQuery(parameters);
    }
  }
}
