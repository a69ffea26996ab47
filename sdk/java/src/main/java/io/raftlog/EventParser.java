package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Splits a stream into server-sent events, wherever its pieces end. */
final class EventParser {
  private final ByteArrayOutputStream line = new ByteArrayOutputStream();
  private Map<String, String> fields = new HashMap<>();
  private long eventBytes;

  /** Returns the fields of each event that this piece completes. A comment has the empty name. */
  List<Map<String, String>> feed(byte[] piece) {
    eventBytes += piece.length;
    if (eventBytes > Exchange.BYTES_MAX) {
      throw new Json.MalformedException("an event is too long");
    }
    List<Map<String, String>> events = new ArrayList<>();
    int start = 0;
    for (int at = 0; at < piece.length; at++) {
      if (piece[at] == '\n') {
        line.write(piece, start, at - start);
        start = at + 1;
        endLine(events);
      }
    }
    line.write(piece, start, piece.length - start);
    return events;
  }

  private void endLine(List<Map<String, String>> events) {
    String text = line.toString(UTF_8);
    line.reset();
    int colon = text.indexOf(':');
    if (colon >= 0) {
      fields.put(text.substring(0, colon), text.substring(colon + 1).trim());
    } else if (text.isBlank()) {
      events.add(fields);
      fields = new HashMap<>();
      eventBytes = 0;
    }
  }
}
