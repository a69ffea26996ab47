package io.raftlog;

import java.util.List;
import java.util.Optional;

/**
 * The result of a command.
 *
 * @param operations the operations that were appended
 * @param appended their place in the log; empty if the function has returned none
 * @param seen the operations from which it has decided last
 */
public record CommandResult(
    List<NewOperation> operations, Optional<Appended> appended, List<Operation> seen) {
  /** Copies the lists. */
  public CommandResult {
    operations = List.copyOf(operations);
    seen = List.copyOf(seen);
  }
}
