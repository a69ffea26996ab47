package io.raftlog;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.util.Map;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;

/**
 * A connection for HTTP/1.1, with one request at a time. An interrupt ends each call, and closes
 * it.
 *
 * <p>The JDK's client tries only the first address of a name, and rejects names that DNS allows.
 * Given an IP address in their place, it would send that as the host, which gateways do not know.
 */
final class Connection implements AutoCloseable {
  private static final Pattern HEADER_VALUE = Pattern.compile("[ -~]*");

  final InetSocketAddress peer;
  private final SocketChannel channel;
  private final Origin origin;
  private InputStream input;
  private OutputStream output;

  /** What precedes the target of each request. */
  private String base;

  Connection(SocketChannel channel, InetSocketAddress peer, Origin origin) {
    this.channel = channel;
    this.peer = peer;
    this.origin = origin;
    base = origin.path();
  }

  /** Prepares the first request. The context is null for the JDK's default. */
  void begin(SSLContext tls, Dialer.Route route) throws IOException {
    channel.configureBlocking(true);
    channel.socket().setTcpNoDelay(true);
    use(channel.socket());
    if (route == Dialer.Route.PROXY && origin.isTls()) {
      openTunnel();
    } else if (route == Dialer.Route.PROXY) {
      base = origin.toUri() + origin.path();
    }
    if (origin.isTls()) {
      use(TlsHandshake.run(tls, channel.socket(), origin));
    }
  }

  private void use(Socket socket) throws IOException {
    input = new BufferedInputStream(socket.getInputStream());
    output = new BufferedOutputStream(socket.getOutputStream());
  }

  private void openTunnel() throws IOException {
    String target = origin.host() + ":" + origin.port();
    write("CONNECT %1$s HTTP/1.1\r\nhost: %1$s\r\n\r\n".formatted(target), new byte[0]);
    int status = new ResponseReader(input).readHead().status();
    if (!Response.isSuccess(status)) {
      throw new IOException("the proxy refuses a tunnel with status " + status);
    }
  }

  /** Returns the head of the request. */
  String encode(Request request) {
    var head = new StringBuilder(request.method()).append(' ').append(base);
    head.append(request.target()).append(" HTTP/1.1\r\nhost: ").append(origin.authority());
    head.append("\r\nuser-agent: raftlog-java");
    for (Map.Entry<String, String> header : request.headers().entrySet()) {
      if (!HEADER_VALUE.matcher(header.getValue()).matches()) {
        throw new IllegalArgumentException(header.getKey() + " is not printable ASCII");
      }
      head.append("\r\n").append(header.getKey()).append(": ").append(header.getValue());
    }
    if (!request.method().equals("GET")) {
      head.append("\r\ncontent-length: ").append(request.body().length);
    }
    return head.append("\r\n\r\n").toString();
  }

  void write(String head, byte[] body) throws IOException {
    output.write(head.getBytes(ISO_8859_1));
    output.write(body);
    output.flush();
  }

  ResponseReader response() {
    return new ResponseReader(input);
  }

  /** An idle connection with anything to read, also its end, takes no further request. */
  boolean isUsable() {
    try {
      channel.configureBlocking(false);
      boolean isSilent = channel.read(ByteBuffer.allocate(1)) == 0;
      channel.configureBlocking(true);
      return isSilent && input.available() == 0;
    } catch (IOException broken) {
      return false;
    }
  }

  /** Sends no alert of TLS, which could block. */
  @Override
  public void close() {
    Dialer.close(channel);
  }
}
