// The real time. A test may fake the timers of its process, as Jest, Vitest and Sinon do, but the cluster's time goes on.

/** Tests usually install their fakes after their imports. */
const { setTimeout: setTimer, clearTimeout: clearTimer } = globalThis;
const { setImmediate: setSoon } = globalThis as { setImmediate?: (callback: () => void) => unknown };
const mayBeFake = setTimer.name !== "setTimeout" || "clock" in setTimer;

/** Milliseconds since some moment. Fakes replace `performance`, but not the time of events, which a few runtimes lack. */
export function now(): number {
  return new Event("").timeStamp || performance.now();
}

/** Starts a timer, and returns the function that cancels it. The callback has to cancel it too, or it may run twice. */
export function after(milliseconds: number, callback: () => void): () => void {
  const timer = setTimer(callback, milliseconds);
  // Fakes leave this timer alone. It cannot replace the other, because it keeps no process alive.
  const backup = mayBeFake ? AbortSignal.timeout(Math.ceil(milliseconds)) : undefined;
  const cancel = (): void => {
    clearTimer(timer);
    backup?.removeEventListener("abort", callback);
  };
  backup?.addEventListener("abort", callback);
  return cancel;
}

/** A time on both clocks. Only the wall clock goes on while the machine is suspended. */
export interface Moment {
  monotonic: number;
  wall: number;
}

export function moment(): Moment {
  return { monotonic: now(), wall: Date.now() };
}

export function between(earlier: Moment, later: Moment): number {
  return Math.max(later.monotonic - earlier.monotonic, later.wall - earlier.wall);
}

/** Settles when the event loop has had a turn. A timer would take a millisecond, or a second in a hidden page. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => {
    if (setSoon && !mayBeFake) {
      setSoon(resolve);
    } else if (typeof MessageChannel === "function") {
      const { port1, port2 } = new MessageChannel();
      port1.onmessage = () => resolve(port1.close());
      port2.postMessage(undefined);
    } else {
      const cancel = after(0, () => resolve(cancel()));
    }
  });
}
