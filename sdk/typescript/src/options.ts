// The options of a client and of a call, which both the cluster and its credentials read.

import type { OpenTelemetry } from "./opentelemetry.js";

/** `console` is one. */
export interface Logger {
  warn(message: string): void;
}

export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

/**
 * In a pod that mounts the volume `/var/run/secrets/raftlog.io`, the client uses TLS with the CA and the token from there, unless it gets
 * a token, a file, `fetch` or an address with `http://`. Each file selects TLS, is read again when it changes, and needs Node.js.
 */
export interface ClientOptions {
  /** The time limit of a call in milliseconds, including its retries. The default is 15,000. */
  timeout?: number;
  /** A token for each request, or a function that returns the current one. It needs `https://`. */
  token?: string | (() => string | Promise<string>);
  /** A file with the token, in place of `token`. */
  tokenFile?: string;
  /** A PEM file with the only CAs to trust. */
  caFile?: string;
  /** A PEM file with the client's certificate chain. It needs `keyFile`. */
  certificateFile?: string;
  /** A PEM file with the key of that certificate, without a password. */
  keyFile?: string;
  /** Gets warnings about outages, failed handlers and lost leases. The default is `console`. */
  logger?: Logger;
  /** Replaces the global `fetch`, for example to send cookies. */
  fetch?: Fetch;
  /** Whether concurrent reads and appends share requests; true by default. Turn it off if `fetch` depends on the caller's async context. */
  shareRequests?: boolean;
  /**
   * The module `@opentelemetry/api`. With it, an append stores the active context in the headers `traceparent` and `tracestate`, and a
   * handler runs in the context of its operation.
   */
  traces?: OpenTelemetry;
}

export interface CallOptions {
  /** Replaces the client's time limit. */
  timeout?: number;
  /** Ends the call with the reason `ABORTED`. */
  signal?: AbortSignal;
}
