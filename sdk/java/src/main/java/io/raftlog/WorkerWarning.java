package io.raftlog;

/** The kinds of a worker's warnings. Each has its own limit in the log. */
enum WorkerWarning {
  OUTAGE("the worker of consumer %s tries again: %s"),
  FAILED_HANDLER("a handler of consumer %s has failed at %s"),
  LOST_LEASE("a lease of consumer %s is lost at \"%s\", so its operations may come again"),
  BUSY_EXECUTOR(
      "the executor of consumer %s had no thread for \"%s\", so its lease is released: add threads,"
          + " or lower the concurrency"),
  UNCONFIRMED_STOP(
      "the last acknowledgements for consumer %s got no response, so their operations may come"
          + " again"),
  CANNOT_POSTPONE(
      "the cluster cannot postpone yet, so consumer %s counts a failed attempt and waits at most an"
          + " hour: upgrade all members and archivers, and see `raftctl feature-level`");

  private final String template;

  WorkerWarning(String template) {
    this.template = template;
  }

  String line(String consumer, String detail) {
    return template.formatted(consumer, LeaseOutcome.oneLine(detail));
  }
}
