package io.raftlog;

import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Decodes one response of HTTP/1.1, and reads no byte beyond it. */
final class ResponseReader {
  private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.([01]) (\\d{3})(?: .*)?");
  private static final Pattern CHUNK_LINE = Pattern.compile("(\\p{XDigit}{1,15})\\s*(?:;.*)?");
  private static final Pattern LENGTH = Pattern.compile("\\d{1,18}");
  private static final int HEX = 16;
  private static final int FIRST_FINAL_STATUS = 200;
  private static final int NOT_MODIFIED = 304;

  /** The limit of all lines before or between the bytes of a body. */
  private static final int LINES_BYTES_MAX = 256 << 10;

  private static final int PIECE_BYTES_MAX = 64 << 10;

  private enum Framing {
    LENGTH,
    CHUNKS,
    UNTIL_CLOSE
  }

  private final InputStream input;
  private int linesBytes;
  private Framing framing = Framing.LENGTH;

  /** The bytes that are left of the body, or of its current chunk. */
  private long left;

  private boolean hasChunk;
  private boolean keepsConnection;

  ResponseReader(InputStream input) {
    this.input = input;
  }

  ResponseHead readHead() throws IOException {
    ResponseHead head;
    do {
      Matcher line = match(STATUS_LINE, readLine(), "is not HTTP");
      head = new ResponseHead(Integer.parseInt(line.group(2)), readHeaders());
      keepsConnection = line.group(1).equals("1") && !hasWord(head, "connection", "close");
    } while (head.status() < FIRST_FINAL_STATUS);
    Optional<String> length = head.header("content-length");
    if (head.status() == Response.NO_CONTENT || head.status() == NOT_MODIFIED) {
      return head;
    }
    if (hasWord(head, "transfer-encoding", "chunked")) {
      framing = Framing.CHUNKS;
    } else if (length.isPresent()) {
      left = Long.parseLong(match(LENGTH, length.get(), "has an invalid length").group());
    } else {
      framing = Framing.UNTIL_CLOSE;
      left = Long.MAX_VALUE;
      keepsConnection = false;
    }
    return head;
  }

  /** Returns at least one byte of the body as soon as it has arrived, or nothing at the end. */
  Optional<byte[]> readPiece() throws IOException {
    if (left == 0 && framing == Framing.CHUNKS) {
      beginChunk();
    }
    if (left == 0) {
      return Optional.empty();
    }
    var piece = new byte[(int) Math.min(left, PIECE_BYTES_MAX)];
    int count = input.read(piece);
    if (count < 0 && framing == Framing.UNTIL_CLOSE) {
      return Optional.empty();
    }
    if (count < 0) {
      throw closed();
    }
    left -= count;
    return Optional.of(count == piece.length ? piece : Arrays.copyOf(piece, count));
  }

  /** Whether the connection takes another request after the end of the body. */
  boolean keepsConnection() {
    return keepsConnection;
  }

  private void beginChunk() throws IOException {
    linesBytes = 0;
    if (hasChunk && !readLine().isEmpty()) {
      throw new ProtocolException("the response has an invalid chunk");
    }
    hasChunk = true;
    left = Long.parseLong(match(CHUNK_LINE, readLine(), "has an invalid chunk").group(1), HEX);
    if (left == 0) {
      readHeaders();
      framing = Framing.LENGTH;
    }
  }

  private Map<String, String> readHeaders() throws IOException {
    Map<String, String> headers = new HashMap<>();
    for (String line = readLine(); !line.isEmpty(); line = readLine()) {
      String[] parts = line.split(":", 2);
      if (parts.length == 2) {
        headers.putIfAbsent(parts[0].toLowerCase(Locale.ROOT), parts[1].strip());
      }
    }
    return headers;
  }

  private String readLine() throws IOException {
    var line = new StringBuilder();
    for (int next = input.read(); next != '\n'; next = input.read()) {
      if (next < 0) {
        throw line.isEmpty() ? closed() : new ProtocolException("the response ends within a line");
      }
      if (linesBytes++ > LINES_BYTES_MAX) {
        throw new ProtocolException("the response has too many headers");
      }
      line.append((char) next);
    }
    return line.toString().stripTrailing();
  }

  private static boolean hasWord(ResponseHead head, String name, String word) {
    return head.header(name).orElse("").toLowerCase(Locale.ROOT).contains(word);
  }

  private static Matcher match(Pattern pattern, String text, String problem)
      throws ProtocolException {
    Matcher matcher = pattern.matcher(text);
    if (!matcher.matches()) {
      throw new ProtocolException("the response " + problem);
    }
    return matcher;
  }

  private static EOFException closed() {
    return new EOFException("the server has closed the connection");
  }
}
