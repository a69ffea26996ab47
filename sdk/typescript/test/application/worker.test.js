// An application's tests under Jest, without any configuration.

/** Less than the time for which a pull waits. */
const STOP_MAX = 9_500;
const TEST_TIMEOUT = 60_000;

afterEach(() => {
  jest.useRealTimers();
  jest.resetModules();
});

test.each(["before", "after"])("a worker stops and a call times out, with timers that are faked %s the import", async (when) => {
  if (when === "before") jest.useFakeTimers();
  const { startDevServer } = require("raftlog/testing");
  const since = new Date(1_000);
  jest.useFakeTimers();
  const { client, stop } = await startDevServer();
  await client.append({ subject: "orders/1", data: Uint8Array.of(255) });
  expect((await client.read({ since })).operations[0].data).toEqual(Uint8Array.of(255));

  const began = jest.getRealSystemTime();
  const done = new AbortController();
  await client.consume("mailer", { start: "first" }, () => done.abort(), { signal: done.signal });
  expect(jest.getRealSystemTime() - began).toBeLessThan(STOP_MAX);

  await stop();
  await expect(client.read({}, { timeout: 100 })).rejects.toMatchObject({ reason: "TIMED_OUT" });
}, TEST_TIMEOUT);
