package io.raftlog;

import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Turns the addresses that a user gives into base URLs. */
final class Addresses {
  private static final Pattern RANGE = Pattern.compile("(.*):(\\d{1,5})\\.\\.(\\d{1,5})");
  private static final int RANGE_MAX = 256;

  private Addresses() {}

  static List<String> parse(String addresses, String defaultScheme) {
    return Stream.of(addresses.split(",", -1))
        .map(String::strip)
        .flatMap(Addresses::expand)
        .map(address -> address.contains("://") ? address : defaultScheme + "://" + address)
        .map(Addresses::toBase)
        .distinct()
        .toList();
  }

  private static Stream<String> expand(String address) {
    Matcher range = RANGE.matcher(address);
    if (!range.matches()) {
      return Stream.of(address);
    }
    int first = Integer.parseInt(range.group(2));
    int last = Integer.parseInt(range.group(3));
    if (last < first || last - first >= RANGE_MAX) {
      throw invalid();
    }
    return IntStream.rangeClosed(first, last).mapToObj(port -> range.group(1) + ":" + port);
  }

  private static String toBase(String url) {
    Origin.parse(url).orElseThrow(Addresses::invalid);
    return url.replaceFirst("/$", "");
  }

  private static IllegalArgumentException invalid() {
    return new IllegalArgumentException(
        "an address is invalid: give HOST:PORT, HOST:PORT..PORT, or a URL without a user and a"
            + " query");
  }
}
