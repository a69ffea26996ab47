package io.raftlog;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;
import java.util.Objects;

/**
 * The state machine's answer to a query.
 *
 * @param result its bytes, which are not copied
 * @param index the last operation that it reflects
 */
public record QueryAnswer(byte[] result, long index) {
  static QueryAnswer fromResponse(Response response) {
    String index =
        response
            .head()
            .header("raftlog-index")
            .orElseThrow(() -> new Json.MalformedException("Raftlog-Index is missing"));
    return new QueryAnswer(response.body(), Json.numberOrZero(index));
  }

  /** Returns the result as UTF-8, with U+FFFD for other bytes. */
  public String text() {
    return new String(result, UTF_8);
  }

  /** Compares the indexes, and the results by their content. */
  @Override
  public boolean equals(Object other) {
    return other instanceof QueryAnswer answer
        && index == answer.index
        && Arrays.equals(result, answer.result);
  }

  @Override
  public int hashCode() {
    return Objects.hash(Arrays.hashCode(result), index);
  }

  /** Omits the result, which may be personal. */
  @Override
  public String toString() {
    return "QueryAnswer[index=" + index + ", " + result.length + " bytes]";
  }
}
