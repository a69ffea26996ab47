// Asks the server of the page, once or again and again, and says what to do about a failure.

const TIMEOUT_MS = 20_000;
// An answer is late after this time plus the duration of the previous one, so that a cluster that is always slow causes no flicker.
const LATE_MS = 2_000;
const LATE_MAX_MS = 6_000;

// By the status of the answer. Each refusal is a line in the audit log, so the page seldom repeats a forbidden request.
const FAILURES = {
  400: { state: 'Invalid', advice: 'This cannot be read. Correct the prefix, the tags, or the address of this page.', retryMs: null },
  403: {
    state: 'Forbidden',
    advice: 'This page may not read these events. Its server needs the permission “read”. If that is limited to some prefixes, enter one of them.',
    retryMs: 30_000,
  },
  404: { state: 'Not found', advice: 'There is no such consumer. The view “Cluster” lists them.', retryMs: 2_000 },
  410: { state: 'Dropped', advice: 'The cluster no longer keeps these events. Go to the newest.', retryMs: 2_000 },
  502: { state: 'Not up to date', advice: 'The cluster does not answer, or answers with an error. The page keeps trying, and the view “Cluster” shows what is wrong.', retryMs: 2_000 },
};
const DISCONNECTED = { state: 'Disconnected', advice: 'The server of this page does not answer: start it again. The page keeps trying.', retryMs: 2_000 };
const LATE = {
  state: 'Not up to date',
  advice: 'The cluster or the server of this page is slow or frozen. The page keeps waiting.',
  message: 'the answer is overdue',
  isLate: true,
};

// The parameters with a value. Slashes stay readable.
export function query(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value);
  return given.length === 0 ? '' : `?${new URLSearchParams(given).toString().replaceAll('%2F', '/')}`;
}

export const addressOfConsumer = (name) => `/consumer${query({ name })}`;

// Returns the body as `json` or `arrayBuffer`. Throws an error with the fields of a failure.
export async function ask(path, body, signal = new AbortController().signal) {
  let status = null;
  try {
    const answer = await fetch(path, { signal: AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]) });
    if (answer.ok) return await answer[body]();
    status = answer.status;
    throw new Error((await answer.text()).trim());
  } catch (error) {
    throw Object.assign(new Error(error.message), FAILURES[status] ?? DISCONNECTED, { isForbidden: status === 403 });
  }
}

// Asks for `path()` at once, and then at the interval while `isWanted()` and the page is visible. At most one request is under way.
// An answer that is late is reported as a failure with `isLate`, and then as usual.
// Returns a function that ends it: no answer is reported after that.
export function poll({ path, intervalMs, isWanted, answered, failed }) {
  const stop = new AbortController();
  const sleep = (milliseconds) => new Promise((resolve) => { setTimeout(resolve, milliseconds); });
  (async () => {
    let lateMs = LATE_MS;
    let hasFailed = false;
    while (!stop.signal.aborted) {
      const start = performance.now();
      // A known failure says more.
      const late = setTimeout(() => { if (!stop.signal.aborted && !hasFailed) failed(LATE); }, lateMs);
      const [answer, failure] = await ask(path(), 'json', stop.signal).then((json) => [json, null], (error) => [null, error]);
      clearTimeout(late);
      if (stop.signal.aborted) return;
      lateMs = Math.min(LATE_MAX_MS, LATE_MS + performance.now() - start);
      hasFailed = failure !== null;
      if (failure === null) answered(answer);
      else failed(failure);
      if (failure?.retryMs === null) return;
      await sleep(failure?.retryMs ?? intervalMs);
      while (!stop.signal.aborted && (document.hidden || (failure === null && !isWanted()))) await sleep(200);
    }
  })();
  return () => stop.abort();
}
