package io.raftlog;

/** The kinds of a worker's warnings. Each has its own limit in the log. */
enum WorkerWarning {
  OUTAGE("the worker of consumer %s tries again: %s"),
  FAILED_HANDLER("a handler of consumer %s has failed at %s"),
  LOST_LEASE("a lease of consumer %s is lost at \"%s\", so its operations may come again"),
  BUSY_EXECUTOR(
      "the executor of consumer %s had no thread for \"%s\", so its lease is released: add threads,"
          + " or lower the concurrency"),
  CANCELLED_BY_STOP(
      "the stop cancels handlers of consumer %s, so their operations may come again: raise drain to"
          + " let them finish"),
  ABANDONED_HANDLER(
      "a handler of consumer %s ignores its cancellation at \"%s\", so the JVM ends without it, and"
          + " its lease has to expire"),
  UNCONFIRMED_STOP(
      "the last acknowledgements for consumer %s got no response, so their operations may come"
          + " again");

  private final String template;

  WorkerWarning(String template) {
    this.template = template;
  }

  String line(String consumer, String detail) {
    return template.formatted(consumer, LeaseOutcome.oneLine(detail));
  }
}
