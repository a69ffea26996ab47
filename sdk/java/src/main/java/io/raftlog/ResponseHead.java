package io.raftlog;

import java.util.Map;
import java.util.Optional;

/** The status of a response, and the first value of each header by its name in lower case. */
record ResponseHead(int status, Map<String, String> headers) {
  Optional<String> header(String name) {
    return Optional.ofNullable(headers.get(name));
  }
}
