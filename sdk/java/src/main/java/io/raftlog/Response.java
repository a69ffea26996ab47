package io.raftlog;

/** A complete response. */
record Response(ResponseHead head, byte[] body) {
  static final int NO_CONTENT = 204;

  static boolean isSuccess(int status) {
    return status / 100 == 2;
  }

  int status() {
    return head.status();
  }

  Json json() {
    return status() == NO_CONTENT ? Json.NULL : Json.parse(body);
  }
}
