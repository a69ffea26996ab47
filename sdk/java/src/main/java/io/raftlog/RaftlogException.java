package io.raftlog;

import static java.util.Objects.requireNonNull;

import java.util.Collections;
import java.util.Map;
import java.util.TreeMap;

/** A call has failed. The message is one line: what failed, where, and what to do next. */
public class RaftlogException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String reason;
  private final TreeMap<String, String> details;

  /** Creates an exception without details, for example in a test. */
  public RaftlogException(String message, String reason) {
    this(message, reason, Map.of(), null);
  }

  RaftlogException(String message, String reason, Map<String, String> details, Throwable cause) {
    super(message.replaceAll("\\p{Cc}", " "), cause);
    this.reason = requireNonNull(reason, "reason");
    this.details = new TreeMap<>(details);
  }

  /**
   * Returns a reason of the cluster, such as {@code FORBIDDEN}. It is {@code TIMED_OUT} after the
   * time limit, {@code ABORTED} after an interrupt or if the client is closed, and empty if
   * unknown. Later versions may add reasons.
   */
  public String reason() {
    return reason;
  }

  /** Returns the fields of the cluster's problem document, such as {@code first_index}. */
  public Map<String, String> details() {
    return Collections.unmodifiableMap(details);
  }

  long number(String detail) {
    return Json.numberOrZero(details.get(detail));
  }

  int status() {
    return (int) number("status");
  }
}
