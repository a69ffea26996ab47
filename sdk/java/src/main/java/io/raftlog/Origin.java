package io.raftlog;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The parts of a base URL. {@link URI#getHost} would not do: it has no host for {@code demo.2shop}
 * or {@code node_1}.
 *
 * @param host for the resolver, with any final dot, or the brackets of IPv6
 * @param path what precedes the path of each request
 */
record Origin(boolean isTls, String host, int port, String path) {
  private static final Pattern AUTHORITY =
      Pattern.compile("(\\[.+]|[\\w-]+(?:\\.[\\w-]+)*\\.?)(?::(\\d{1,5}))?");
  private static final Pattern IP_ADDRESS = Pattern.compile("\\[.+]|[\\d.]+");
  private static final int PORT_MAX = 65_535;
  private static final int HTTP_PORT = 80;
  private static final int HTTPS_PORT = 443;

  /** Returns nothing for a URL of another protocol, or with a user, a query or a fragment. */
  static Optional<Origin> parse(String url) {
    URI uri;
    try {
      uri = new URI(new URI(url).toASCIIString());
    } catch (URISyntaxException mayQuotePassword) {
      return Optional.empty();
    }
    boolean isTls = "https".equals(uri.getScheme());
    boolean isHttp = isTls || "http".equals(uri.getScheme());
    Matcher authority = AUTHORITY.matcher(Optional.ofNullable(uri.getRawAuthority()).orElse(""));
    if (!isHttp || !authority.matches() || uri.getQuery() != null || uri.getFragment() != null) {
      return Optional.empty();
    }
    int port =
        authority.group(2) == null ? defaultPort(isTls) : Integer.parseInt(authority.group(2));
    return Optional.of(new Origin(isTls, authority.group(1), port, uri.getRawPath()))
        .filter(origin -> origin.port <= PORT_MAX);
  }

  /** Takes an address that {@link Addresses} has returned. */
  static Origin of(String address) {
    return parse(address).orElseThrow();
  }

  private static int defaultPort(boolean isTls) {
    return isTls ? HTTPS_PORT : HTTP_PORT;
  }

  boolean isIpAddress() {
    return IP_ADDRESS.matcher(host).matches();
  }

  /** The host as a certificate has it. */
  String name() {
    return host.replaceAll("^\\[|[].]$", "");
  }

  /** The value of the header Host. Gateways know their names without a final dot. */
  String authority() {
    String bare = host.endsWith(".") ? name() : host;
    return port == defaultPort(isTls) ? bare : bare + ":" + port;
  }

  URI toUri() {
    return URI.create((isTls ? "https://" : "http://") + authority());
  }
}
