package io.raftlog;

import static java.util.Objects.requireNonNull;

import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.TreeMap;

/** Selects the operations of a read or a watch. It is immutable. */
public final class Selection {
  /** The parameters that only the first page has. */
  final Map<String, Object> start;

  final Filter filter;
  final OptionalLong to;
  final boolean skipsExpired;
  final long expiredThrough;
  final long expiryChecksum;
  private final Optional<Instant> until;
  private final boolean isStale;

  private Selection(Builder builder) {
    start = new TreeMap<>(builder.start);
    to = builder.to;
    skipsExpired = builder.skipsExpired;
    expiredThrough = builder.expiredThrough;
    expiryChecksum = builder.expiryChecksum;
    filter = new Filter(builder.subjects, builder.prefixes, builder.tags);
    until = builder.until;
    isStale = builder.isStale;
  }

  /** Selects the whole log. */
  public static Selection all() {
    return builder().build();
  }

  /** Selects all operations of one subject. */
  public static Selection subject(String subject) {
    return builder().subjects(subject).build();
  }

  /** Selects all operations of the subjects with this prefix. */
  public static Selection prefix(String prefix) {
    return builder().prefixes(prefix).build();
  }

  /** Selects the operations that have all these tags. */
  public static Selection tags(String... all) {
    return builder().tags(all).build();
  }

  /** Returns a builder for the whole log. */
  public static Builder builder() {
    return new Builder();
  }

  static Builder builder(Filter filter) {
    var builder = new Builder();
    builder.subjects.addAll(filter.subjects());
    builder.prefixes.addAll(filter.prefixes());
    builder.tags.addAll(filter.tags());
    return builder;
  }

  Request toRequest(String action) {
    return filter
        .addTo(Request.get(action, "/v1/operations"))
        .query("until", until.orElse(null))
        .query("to", to.isPresent() ? to.getAsLong() : null)
        .query("stale", isStale ? true : null);
  }

  /** Returns the item for a shared request, if this is a linearizable load. */
  Optional<Map<String, ?>> toLoad() {
    boolean hasTime = start.containsKey("since") || until.isPresent();
    if (!filter.isOfLoad() || to.isPresent() || isStale || hasTime) {
      return Optional.empty();
    }
    Map<String, Object> load = filter.toJson();
    load.putAll(start);
    load.put("skip_expired", skipsExpired ? true : null);
    load.put("expired_through", expiredThrough == 0 ? null : expiredThrough);
    load.put("expiry_checksum", expiryChecksum == 0 ? null : expiryChecksum);
    return Optional.of(load);
  }

  private List<Object> values() {
    return List.of(filter, start, to, until, isStale, skipsExpired, expiredThrough, expiryChecksum);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Selection selection && values().equals(selection.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  @Override
  public String toString() {
    return "Selection[subjects=%s, prefixes=%s, tags=%s, start=%s, to=%s, until=%s]"
        .formatted(filter.subjects(), filter.prefixes(), filter.tags(), start, to, until);
  }

  /** Builds a {@link Selection}. */
  public static final class Builder {
    private final List<String> subjects = new ArrayList<>();
    private final List<String> prefixes = new ArrayList<>();
    private final List<List<String>> tags = new ArrayList<>();
    private final Map<String, Object> start = new TreeMap<>();
    private OptionalLong to = OptionalLong.empty();
    private Optional<Instant> until = Optional.empty();
    private boolean isFiltered;
    private boolean isStale;
    private boolean skipsExpired;
    private long expiredThrough;
    private long expiryChecksum;

    private Builder() {}

    /** Adds subjects to the filter. An operation needs one of its subjects or prefixes. */
    public Builder subjects(String... more) {
      isFiltered = true;
      subjects.addAll(List.of(more));
      return this;
    }

    /** Adds prefixes to the filter. */
    public Builder prefixes(String... more) {
      isFiltered = true;
      prefixes.addAll(List.of(more));
      return this;
    }

    /**
     * Adds an alternative, of which an operation needs <em>all</em> tags: {@code tags("a",
     * "b").tags("c")} selects those with both a and b, and those with c. With subjects or prefixes,
     * both parts have to match.
     */
    public Builder tags(String... all) {
      tags.add(Filter.alternative(all));
      return this;
    }

    /** Sets the first index, which is 1 by default. */
    public Builder from(long index) {
      start.put("from", index);
      return this;
    }

    /** Sets the last index. A watch ends there. */
    public Builder to(long index) {
      to = OptionalLong.of(index);
      return this;
    }

    /** Begins with the first operation at or after this time. */
    public Builder since(Instant time) {
      start.put("since", requireNonNull(time, "time"));
      return this;
    }

    /** Ends a read before the first operation at or after this time. A watch refuses it. */
    public Builder until(Instant time) {
      until = Optional.of(requireNonNull(time, "time"));
      return this;
    }

    /**
     * Begins with the last so many matches. With 0, a watch gets only what is appended after it has
     * connected.
     */
    public Builder last(int count) {
      start.put("last", count);
      return this;
    }

    /** Does not ask the leader, so recent operations and erasures may be missing. */
    public Builder stale() {
      isStale = true;
      return this;
    }

    /** Passes over expired operations instead of throwing an {@link ExpiredException}. */
    public Builder skipExpired() {
      skipsExpired = true;
      return this;
    }

    /**
     * Continues an earlier {@link History} or {@link Batch}: passes over only the operations that
     * had expired then.
     */
    public Builder expiredThrough(long index, long checksum) {
      expiredThrough = index;
      expiryChecksum = checksum;
      return this;
    }

    /**
     * Returns the selection.
     *
     * @throws IllegalArgumentException if the filter got only empty arrays, which must not select
     *     everything
     */
    public Selection build() {
      if (isFiltered && subjects.isEmpty() && prefixes.isEmpty()) {
        throw new IllegalArgumentException(
            "the filter is empty: give a subject or a prefix, or use Selection.all()");
      }
      return new Selection(this);
    }
  }
}
