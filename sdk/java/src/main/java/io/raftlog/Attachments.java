package io.raftlog;

import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;

/**
 * JSON with attachments, in which the data of operations travel as they are. An attachment is the
 * byte 0, a length, and that many bytes.
 *
 * @param data those of the document's operations, in their order; empty if the document has them
 */
record Attachments(Json document, Queue<byte[]> data) {
  static final String MEDIA_TYPE = "application/vnd.raftlog.attachments";

  /** A node that does not know attachments responds with plain JSON. */
  static final String ACCEPTED = MEDIA_TYPE + ", application/json";

  private static final byte MARK = 0;

  static byte[] attach(byte[] json, List<byte[]> attachments) {
    int attached = attachments.stream().mapToInt(data -> 1 + Integer.BYTES + data.length).sum();
    ByteBuffer body = ByteBuffer.allocate(json.length + attached).put(json);
    attachments.forEach(data -> body.put(MARK).putInt(data.length).put(data));
    return body.array();
  }

  static Attachments detach(byte[] body) {
    var json = new ByteArrayOutputStream();
    Queue<byte[]> data = new ArrayDeque<>();
    ByteBuffer lengths = ByteBuffer.wrap(body);
    int at = 0;
    for (int mark = findMark(body, at); mark < body.length; mark = findMark(body, at)) {
      json.write(body, at, mark - at);
      int start = mark + 1 + Integer.BYTES;
      int length = start <= body.length ? lengths.getInt(mark + 1) : -1;
      if (length < 0 || length > body.length - start) {
        throw new Json.MalformedException("it ends within an attachment");
      }
      at = start + length;
      data.add(Arrays.copyOfRange(body, start, at));
    }
    json.write(body, at, body.length - at);
    return new Attachments(Json.parse(json.toByteArray()), data);
  }

  /** Returns the length of the body if it has no further mark. */
  private static int findMark(byte[] body, int from) {
    int at = from;
    while (at < body.length && body[at] != MARK) {
      at++;
    }
    return at;
  }

  /** Decodes the next operation of the document. */
  Operation toOperation(Json json) {
    return data.isEmpty() ? Operation.fromJson(json) : Operation.fromJson(json, data.remove());
  }
}
