package io.raftlog;

import java.util.List;
import java.util.Optional;

/**
 * The result of a command.
 *
 * @param operations the operations that were appended
 * @param appended their place in the log; empty if the function has returned none
 */
public record CommandResult(List<NewOperation> operations, Optional<Appended> appended) {
  /** Copies the list. */
  public CommandResult {
    operations = List.copyOf(operations);
  }
}
