package io.raftlog;

/**
 * The JDK encodes half of a surrogate pair as "?", which would be another subject or other data.
 */
final class Utf8 {
  private Utf8() {}

  static String requireEncodable(String text) {
    if (text.codePoints().anyMatch(point -> Character.getType(point) == Character.SURROGATE)) {
      throw new IllegalArgumentException(
          "a string has half of a surrogate pair: cut strings only between code points");
    }
    return text;
  }
}
