// The real time. A test may fake the timers of its process, as Jest, Vitest and Sinon do, but the cluster's time goes on.

/** Tests usually install their fakes after their imports. */
const { setTimeout: setTimer, clearTimeout: clearTimer } = globalThis;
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
