package io.raftlog;

import java.util.List;
import java.util.Optional;

/** The options of a command. They are immutable. */
public final class CommandOptions {
  static final CommandOptions DEFAULT = builder().build();

  final int maxAttempts;
  private final Optional<String> idempotencyKey;
  private final boolean waitsForExecution;

  private CommandOptions(Builder builder) {
    maxAttempts = builder.maxAttempts;
    idempotencyKey = Optional.ofNullable(builder.idempotencyKey);
    waitsForExecution = builder.waitsForExecution;
  }

  /** Returns a builder with the defaults. */
  public static Builder builder() {
    return new Builder();
  }

  /** Returns the builder of an append with these options. */
  Append.Builder toAppend() {
    Append.Builder append = Append.builder();
    idempotencyKey.ifPresent(append::idempotencyKey);
    return waitsForExecution ? append.waitForExecution() : append;
  }

  private List<Object> values() {
    return List.of(maxAttempts, idempotencyKey, waitsForExecution);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof CommandOptions options && values().equals(options.values());
  }

  @Override
  public int hashCode() {
    return values().hashCode();
  }

  @Override
  public String toString() {
    return "CommandOptions[maxAttempts=" + maxAttempts + "]";
  }

  /** Builds {@link CommandOptions}. */
  public static final class Builder {
    private int maxAttempts = 64;
    private String idempotencyKey;
    private boolean waitsForExecution;

    private Builder() {}

    /** Limits the attempts, by default to 64. */
    public Builder maxAttempts(int attempts) {
      if (attempts < 1) {
        throw new IllegalArgumentException("maxAttempts must be at least 1, but is " + attempts);
      }
      maxAttempts = attempts;
      return this;
    }

    /** As {@link Append.Builder#idempotencyKey}. */
    public Builder idempotencyKey(String key) {
      idempotencyKey = Append.checkKey(key);
      return this;
    }

    /** As {@link Append.Builder#waitForExecution}. */
    public Builder waitForExecution() {
      waitsForExecution = true;
      return this;
    }

    /** Returns the options. */
    public CommandOptions build() {
      return new CommandOptions(this);
    }
  }
}
