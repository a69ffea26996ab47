package io.raftlog;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.UnknownHostException;
import java.nio.channels.Channel;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.channels.UnsupportedAddressTypeException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** Connects to one of the IP addresses of an origin. Those that have failed come last. */
final class Dialer {
  enum Route {
    DIRECT,
    PROXY
  }

  interface Resolver {
    InetAddress[] resolve(String host) throws UnknownHostException;
  }

  /** The next address is tried beside one that has been silent for this long, as in RFC 8305. */
  private static final long STAGGER_MILLISECONDS = 250;

  private final Origin origin;
  private final Resolver resolver;

  /** Among the addresses of the last resolution, with the latest failure last. */
  private final List<InetSocketAddress> failed = new ArrayList<>();

  private boolean hasSeveral;

  Dialer(Origin origin, Resolver resolver) {
    this.origin = origin;
    this.resolver = resolver;
  }

  /** Only an interrupt limits the time. The context is null for the JDK's default. */
  Connection connect(SSLContext tls) throws IOException {
    Optional<InetSocketAddress> proxy = proxy();
    Deque<InetSocketAddress> untried =
        resolve(
            proxy.map(InetSocketAddress::getHostString).orElse(origin.host()),
            proxy.map(InetSocketAddress::getPort).orElse(origin.port()));
    IOException refusal = null;
    while (true) {
      Connection connection;
      try {
        connection = connectFirst(untried);
      } catch (ConnectException unreachable) {
        // A failed handshake says more.
        throw refusal == null ? unreachable : refusal;
      }
      boolean isReady = false;
      try {
        connection.begin(tls, proxy.isPresent() ? Route.PROXY : Route.DIRECT);
        isReady = true;
        return connection;
      } catch (IOException failure) {
        refusal = failure;
      } finally {
        if (!isReady) {
          connection.close();
          avoid(connection.peer);
        }
      }
    }
  }

  /** Returns whether there is another address to try first from now on. */
  synchronized boolean avoid(InetSocketAddress address) {
    failed.remove(address);
    failed.add(address);
    return hasSeveral;
  }

  private Optional<InetSocketAddress> proxy() {
    if (origin.toUri().getHost() == null) {
      // A selector throws for such a URL.
      return Optional.empty();
    }
    return Optional.ofNullable(ProxySelector.getDefault())
        .flatMap(selector -> selector.select(origin.toUri()).stream().findFirst())
        .filter(proxy -> proxy.type() == Proxy.Type.HTTP)
        .map(proxy -> (InetSocketAddress) proxy.address());
  }

  private Deque<InetSocketAddress> resolve(String host, int port) throws UnknownHostException {
    List<InetSocketAddress> addresses =
        Stream.of(resolver.resolve(host)).map(ip -> new InetSocketAddress(ip, port)).toList();
    synchronized (this) {
      hasSeveral = addresses.size() > 1;
      failed.retainAll(addresses);
      return new ArrayDeque<>(
          addresses.stream().sorted(Comparator.comparingInt(failed::indexOf)).toList());
    }
  }

  /** Takes addresses until one has accepted a connection. */
  private Connection connectFirst(Deque<InetSocketAddress> untried) throws IOException {
    List<SocketChannel> opened = new ArrayList<>();
    var unreachable = new ConnectException("no address accepts a connection");
    try (Selector selector = Selector.open()) {
      while (!untried.isEmpty() || opened.stream().anyMatch(Channel::isOpen)) {
        if (Thread.currentThread().isInterrupted()) {
          throw new InterruptedIOException();
        }
        InetSocketAddress next = untried.poll();
        try {
          if (next != null) {
            SocketChannel channel = SocketChannel.open();
            opened.add(channel);
            channel.configureBlocking(false).register(selector, SelectionKey.OP_CONNECT, next);
            if (begin(channel, next)) {
              return won(channel, next, opened);
            }
          }
          selector.selectedKeys().clear();
          if (selector.select(STAGGER_MILLISECONDS) == 0 && next != null) {
            avoid(next);
          }
          for (SelectionKey key : selector.selectedKeys()) {
            var channel = (SocketChannel) key.channel();
            if (channel.finishConnect()) {
              return won(channel, (InetSocketAddress) key.attachment(), opened);
            }
          }
        } catch (IOException failure) {
          unreachable.addSuppressed(failure);
        }
      }
      throw unreachable;
    } finally {
      opened.forEach(Dialer::close);
    }
  }

  /** A failure closes the channel, as one of {@link SocketChannel#finishConnect} does. */
  private static boolean begin(SocketChannel channel, InetSocketAddress address)
      throws IOException {
    try {
      return channel.connect(address);
    } catch (UnsupportedAddressTypeException noIpv6) {
      close(channel);
      throw new IOException("this JVM cannot connect to " + address, noIpv6);
    }
  }

  private synchronized Connection won(
      SocketChannel channel, InetSocketAddress address, List<SocketChannel> losers) {
    losers.remove(channel);
    failed.remove(address);
    return new Connection(channel, address, origin);
  }

  static void close(Channel channel) {
    try {
      channel.close();
    } catch (IOException ignored) {
      // The descriptor is released all the same.
    }
  }
}
