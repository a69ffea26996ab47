package io.raftlog;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** The running workers of a client. None joins after the close, which would not wait for it. */
class WorkerRegistry {
  private final Set<Worker> running = new HashSet<>();
  private boolean isClosed;

  /** Returns false if the registry is closed. */
  synchronized boolean add(Worker worker) {
    if (isClosed) {
      return false;
    }
    running.add(worker);
    return true;
  }

  synchronized void remove(Worker worker) {
    running.remove(worker);
  }

  /** Refuses further workers, and returns those that are running. */
  synchronized List<Worker> close() {
    isClosed = true;
    return List.copyOf(running);
  }
}
