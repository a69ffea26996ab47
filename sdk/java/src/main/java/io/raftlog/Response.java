package io.raftlog;

import java.net.http.HttpHeaders;

/** A complete response. */
record Response(int status, HttpHeaders headers, byte[] body) {
  static final int NO_CONTENT = 204;

  static boolean isSuccess(int status) {
    return status / 100 == 2;
  }

  Json json() {
    return status == NO_CONTENT ? Json.NULL : Json.parse(body);
  }
}
