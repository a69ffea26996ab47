package io.raftlog;

import java.util.HashSet;
import java.util.Optional;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Numbers submissions, so that the cluster appends each only once. */
final class Session {
  /** The cluster remembers so many responses. Within them, each pending one can be repeated. */
  private static final int SEQUENCES_MAX = 1_024;

  /** The place of a submission in a session. */
  record Ticket(Session session, long sequence) implements Submission.Name {
    /** The TypeScript SDK has the same form. */
    private static final Pattern KEY = Pattern.compile("raftlog-session/([1-9]\\d{0,14})/(.+)");

    /** Its session acknowledges nothing, because other sequences may be pending. */
    static Optional<Ticket> fromKey(String key) {
      Matcher parts = KEY.matcher(key);
      return parts.matches()
          ? Optional.of(new Ticket(new Session(parts.group(2)), Long.parseLong(parts.group(1))))
          : Optional.empty();
    }

    @Override
    public String toKey() {
      return "raftlog-session/" + sequence + "/" + session.id;
    }
  }

  final String id;

  /** The sequences up to this one have ended. */
  private long acknowledged;

  private long last;

  /** The higher sequences that have ended. */
  private final Set<Long> ended = new HashSet<>();

  Session(String id) {
    this.id = id;
  }

  /** Returns nothing while an early sequence holds up all later ones. */
  synchronized Optional<Ticket> begin() {
    if (last - acknowledged == SEQUENCES_MAX) {
      return Optional.empty();
    }
    last++;
    return Optional.of(new Ticket(this, last));
  }

  /** For a sequence that nobody will repeat. */
  synchronized void end(long sequence) {
    if (sequence <= last) {
      ended.add(sequence);
    }
    while (ended.remove(acknowledged + 1)) {
      acknowledged++;
    }
  }

  synchronized long acknowledged() {
    return acknowledged;
  }
}
