package io.raftlog;

import static java.util.Objects.requireNonNull;

import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;

/** Operations that are appended as a whole, with their conditions. It is immutable. */
public final class Append {
  private static final Pattern KEY = Pattern.compile("[ -~]{1,256}");

  final List<NewOperation> operations;
  final Map<Filter, Long> conditions;
  final Optional<String> idempotencyKey;
  final boolean waitsForExecution;

  private Append(Builder builder) {
    operations = List.copyOf(builder.operations);
    conditions = new LinkedHashMap<>(builder.conditions);
    idempotencyKey = Optional.ofNullable(builder.idempotencyKey);
    waitsForExecution = builder.waitsForExecution;
  }

  /** Returns a builder without operations. */
  public static Builder builder() {
    return new Builder();
  }

  static String checkKey(String key) {
    if (!KEY.matcher(key).matches()) {
      throw new IllegalArgumentException(
          "the idempotency key is not 1 to 256 characters of printable ASCII");
    }
    return key;
  }

  private List<Object> values() {
    return List.of(operations, conditions, idempotencyKey, waitsForExecution);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof Append append && values().equals(append.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  @Override
  public String toString() {
    return "Append[operations=" + operations + ", unchangedSince=" + conditions + "]";
  }

  /** Builds an {@link Append}. */
  public static final class Builder {
    private final List<NewOperation> operations = new ArrayList<>();
    private final Map<Filter, Long> conditions = new LinkedHashMap<>();
    private String idempotencyKey;
    private boolean waitsForExecution;

    private Builder() {}

    /** Adds operations. */
    public Builder add(NewOperation... more) {
      return addAll(List.of(more));
    }

    /** Adds operations, in their order. */
    public Builder addAll(Collection<NewOperation> more) {
      operations.addAll(more);
      return this;
    }

    /**
     * Adds the condition that the subject has no operation after this index, which is usually
     * {@link History#searchedThrough}. 0 requires a new subject.
     */
    public Builder unchangedSince(String subject, long index) {
      conditions.merge(Filter.ofSubject(requireNonNull(subject, "subject")), index, Math::min);
      return this;
    }

    /**
     * Adds the condition that no operation after this index matches the subjects, prefixes and tags
     * of a selection. Its range does not count. With {@link Selection#all}, any operation matches.
     */
    public Builder unchangedSince(Selection selection, long index) {
      conditions.merge(selection.filter, index, Math::min);
      return this;
    }

    /**
     * Sets a key of 1 to 256 characters of printable ASCII. A repeat with the same key appends
     * nothing, and gets the first result.
     */
    public Builder idempotencyKey(String key) {
      idempotencyKey = checkKey(key);
      return this;
    }

    /** Also waits for the state machine, and fills {@link Appended#results}. */
    public Builder waitForExecution() {
      waitsForExecution = true;
      return this;
    }

    /** Returns the append. */
    public Append build() {
      return new Append(this);
    }
  }
}
