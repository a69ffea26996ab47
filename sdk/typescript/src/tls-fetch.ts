// A `fetch` over node:https, because the global one takes neither a CA nor a certificate. It follows no redirect.

import { AddressOrder } from "./address-order.js";
import { followFiles } from "./credential-files.js";
import type { ClientOptions, Fetch, Logger } from "./options.js";
import { requireBuiltin } from "./runtime.js";

type Agent = import("node:https").Agent;
type IncomingMessage = import("node:http").IncomingMessage;

/** An idle connection is closed after this time, as by the global `fetch`. So are those of replaced certificates. */
const IDLE_MAX = 4_000;
const FIRST_SERVER_ERROR = 500;
const STATUSES_WITHOUT_BODY = [204, 205, 304];

function expect(parse: () => unknown, problem: string): void {
  try {
    parse();
  } catch (error) {
    throw new TypeError(problem, { cause: error });
  }
}

function newAgent(ca: string | undefined, cert: string | undefined, key: string | undefined): Agent {
  const { X509Certificate, createPrivateKey } = requireBuiltin("crypto");
  // Node.js would pass over a file without PEM, and trust its own CAs in place of an empty one.
  for (const pem of [ca, cert]) {
    if (pem !== undefined) expect(() => new X509Certificate(pem), "a certificate is missing: give it in PEM");
  }
  if (key !== undefined) {
    expect(() => createPrivateKey(key), "the key is missing: give it in PEM, without a password");
    // A renewal may have replaced only one of the two files so far.
    expect(() => requireBuiltin("tls").createSecureContext({ cert, key }), "the key belongs to another certificate");
  }
  // The CA may be an intermediate one, and NODE_TLS_REJECT_UNAUTHORIZED must not give the token to a stranger.
  const trust = { ca, allowPartialTrustChain: true, rejectUnauthorized: true };
  return new (requireBuiltin("https").Agent)({ ...trust, cert, key, keepAlive: true, timeout: IDLE_MAX });
}

/** With Deno's `Readable.toWeb`, a slow reader would let the body pile up in memory. */
function bodyOf(message: IncomingMessage, signal: AbortSignal | null | undefined): ReadableStream<Uint8Array> {
  const pieces = message[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await pieces.next().finally(() => signal?.throwIfAborted());
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => void message.destroy(),
  });
}

function toResponse(message: IncomingMessage, signal: AbortSignal | null | undefined): Response {
  const status = message.statusCode ?? 0;
  const headers = Object.entries(message.headers).map(([name, value]): [string, string] => [name, String(value)]);
  if (!STATUSES_WITHOUT_BODY.includes(status)) return new Response(bodyOf(message, signal), { status, headers });
  message.resume();
  return new Response(null, { status, headers });
}

/** It trusts only the CAs in `caFile`, if that is given. */
export function tlsFetch({ caFile, certificateFile, keyFile }: ClientOptions, logger: Logger): Fetch {
  const files = [caFile, certificateFile, keyFile];
  const decode = (texts: Map<string | undefined, string>): Agent => newAgent(texts.get(caFile), texts.get(certificateFile), texts.get(keyFile));
  const currentAgent = followFiles(files.filter((file) => file !== undefined), decode, logger);
  const https = requireBuiltin("https");
  const orders = new Map<string, AddressOrder>();
  return async (url, { method, headers, body, signal }) => {
    signal?.throwIfAborted();
    const { host } = new URL(url);
    const order = orders.get(host) ?? new AddressOrder();
    orders.set(host, order);
    const agent = currentAgent();
    const request = https.request(url, { method, headers: headers as Record<string, string>, agent, lookup: order.lookup });
    const avoidPeer = (): void => {
      const peer = request.socket?.remoteAddress;
      if (!order.avoid(peer)) return;
      for (const idle of Object.values(agent.freeSockets).flat()) if (idle?.remoteAddress === peer) idle?.destroy();
      request.shouldKeepAlive = false;
    };
    let hasResponse = false;
    try {
      const message = await new Promise<IncomingMessage>((resolve, reject) => {
        const abort = (): void => {
          if (!hasResponse) avoidPeer();
          reject(signal?.reason as Error);
          request.destroy();
        };
        signal?.addEventListener("abort", abort);
        request.on("response", resolve).on("error", reject).end(body as string | Uint8Array | undefined);
      });
      hasResponse = true;
      if ((message.statusCode ?? 0) >= FIRST_SERVER_ERROR) avoidPeer();
      return toResponse(message, signal);
    } catch (error) {
      request.destroy();
      throw error;
    }
  };
}
