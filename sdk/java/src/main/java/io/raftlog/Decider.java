package io.raftlog;

import java.util.List;

/**
 * The function of a command. It runs again after a conflict, so it should have no effects.
 *
 * @param <E> its checked exception, if it has one, which the command then throws
 */
@FunctionalInterface
public interface Decider<E extends Exception> {
  /** Gets all selected operations in their order, and returns those to append, possibly none. */
  List<NewOperation> decide(List<Operation> operations) throws E;
}
