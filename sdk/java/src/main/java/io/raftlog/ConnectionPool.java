package io.raftlog;

import java.io.IOException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;

/** A client of the JDK, which ends with its threads and sockets when its last user releases it. */
final class ConnectionPool {
  private static final Pattern CLIENT_ID = Pattern.compile("\\((\\d+)\\)$");

  final HttpClient http;

  /** Null stands for the JDK's default. */
  final SSLContext tls;

  private final ExecutorService threads = Transport.newThreads("raftlog-http");
  private final ThreadGroup selectorGroup = Thread.currentThread().getThreadGroup();
  private final AtomicInteger users = new AtomicInteger(1);

  ConnectionPool(SSLContext tls) {
    this.tls = tls;
    // With HTTP/2, the JDK fails requests beyond the server's limit of streams.
    HttpClient.Builder builder =
        HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).executor(threads);
    if (tls != null) {
      builder.sslContext(tls);
    }
    http = builder.build();
  }

  /**
   * After a response that is not HTTP, the JDK's {@code send} leaves the socket open. This closes
   * it. But a failure before the headers has to wait for the common pool, so this is not for every
   * request.
   */
  void sendOrDisconnect(HttpRequest request, HttpResponse.BodyHandler<Void> handler)
      throws IOException, InterruptedException {
    var body = new CompletableFuture<CompletionStage<Void>>();
    CompletableFuture<?> response =
        http.sendAsync(
            request,
            head -> {
              HttpResponse.BodySubscriber<Void> receiver = handler.apply(head);
              body.complete(receiver.getBody());
              return receiver;
            });
    // Unlike the future of the response, this one does not wait for the common pool.
    CompletableFuture<Void> ended = body.thenCompose(Function.identity());
    try {
      CompletableFuture.anyOf(ended, response).get();
    } catch (InterruptedException interrupt) {
      disconnect(response);
      throw interrupt;
    } catch (ExecutionException failed) {
      disconnect(response);
      if (failed.getCause() instanceof RuntimeException cause) {
        throw cause;
      }
      throw failed.getCause() instanceof IOException cause
          ? cause
          : new IOException(failed.getCause());
    }
  }

  /** Only a future that is not complete cancels its exchange. */
  private static void disconnect(CompletableFuture<?> response) {
    response.newIncompleteFuture().cancel(/* mayInterruptIfRunning= */ true);
  }

  void retain() {
    users.incrementAndGet();
  }

  void release() {
    if (users.decrementAndGet() > 0) {
      return;
    }
    try {
      HttpClient.class.getMethod("shutdownNow").invoke(http);
    } catch (ReflectiveOperationException beforeJdk21) {
      interruptSelector();
    }
    threads.shutdown();
  }

  /**
   * JDK 17 to 20 close a client when its selector is interrupted. If that thread is not found, they
   * close it after a garbage collection.
   */
  private void interruptSelector() {
    Matcher id = CLIENT_ID.matcher(http.toString());
    if (!id.find()) {
      return;
    }
    String name = "HttpClient-" + id.group(1) + "-SelectorManager";
    var all = new Thread[2 * selectorGroup.activeCount()];
    int count = selectorGroup.enumerate(all);
    Arrays.stream(all, 0, count)
        .filter(thread -> thread.getName().equals(name))
        .forEach(Thread::interrupt);
  }
}
