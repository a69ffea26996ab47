package io.raftlog;

import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(300)
class SharedWorkerCoreTest {
  private final SharedWorkerCore core = new SharedWorkerCore(new WorkerCore(1, 1, 0));
  private final AtomicBoolean isOver = new AtomicBoolean();

  @Test
  void aVirtualThreadWithoutACarrierBlocksNobody() throws InterruptedException {
    Runnable useCore = () -> core.updateQuietly(state -> {});
    var platform = new Thread(useCore);
    try {
      core.updateQuietly(locked -> {
        awaitParked(Thread.startVirtualThread(useCore));
        occupyCarriers();
        platform.start();
        awaitParked(platform);
      });
      platform.join();
    } finally {
      isOver.set(true);
    }
  }

  private void occupyCarriers() {
    var began = new Semaphore(0);
    for (int count = 0; count < Runtime.getRuntime().availableProcessors(); count++) {
      Thread.startVirtualThread(() -> {
        began.release();
        while (!isOver.get()) {
          Thread.onSpinWait();
        }
      });
      began.acquireUninterruptibly();
    }
  }

  private static void awaitParked(Thread thread) {
    while (thread.getState() == Thread.State.RUNNABLE) {
      Thread.yield();
    }
  }
}
