package io.raftlog;

import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneOffset;

/** Parses times. The JDK's parser takes longer than the rest of an operation. */
final class WireTimes {
  /** The form in which a node writes times, with a 0 for each digit. */
  private static final String USUAL = "0000-00-00T00:00:00.000000Z";

  private static final int DECIMAL = 10;
  private static final int NANOS_PER_MICRO = 1_000;

  private WireTimes() {}

  static Instant parse(String text) {
    if (!isUsual(text)) {
      return Instant.parse(text);
    }
    return LocalDateTime.of(
            number(text, 0, 4),
            number(text, 5, 7),
            number(text, 8, 10),
            number(text, 11, 13),
            number(text, 14, 16),
            number(text, 17, 19),
            number(text, 20, 26) * NANOS_PER_MICRO)
        .toInstant(ZoneOffset.UTC);
  }

  private static boolean isUsual(String text) {
    boolean isUsual = text.length() == USUAL.length();
    for (int at = 0; isUsual && at < USUAL.length(); at++) {
      char given = text.charAt(at);
      isUsual = USUAL.charAt(at) == (given >= '0' && given <= '9' ? '0' : given);
    }
    return isUsual;
  }

  private static int number(String text, int from, int to) {
    return Integer.parseInt(text, from, to, DECIMAL);
  }
}
