package io.raftlog;

import java.time.Duration;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads and writes the durations of consumers in the HTTP API. */
final class WireDurations {
  private static final Pattern FORMAT = Pattern.compile("(\\d{1,11})(ms|s|m|h|d)");

  private WireDurations() {}

  /** Rounds up, because a delay must not become shorter, and a limit of 0 is none. */
  static String write(Duration duration) {
    return duration.plusMillis(1).minusNanos(1).toMillis() + "ms";
  }

  static Optional<Duration> read(Json json, String name) {
    return json.optionalText(name).map(WireDurations::parse);
  }

  static Duration parse(String text) {
    Matcher parts = FORMAT.matcher(text);
    if (!parts.matches()) {
      throw new Json.MalformedException("a duration is invalid");
    }
    long count = Long.parseLong(parts.group(1));
    return switch (parts.group(2)) {
      case "ms" -> Duration.ofMillis(count);
      case "s" -> Duration.ofSeconds(count);
      case "m" -> Duration.ofMinutes(count);
      case "h" -> Duration.ofHours(count);
      default -> Duration.ofDays(count);
    };
  }
}
