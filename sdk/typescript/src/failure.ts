// The meaning of a failed attempt: whether it may have taken effect, and whether and when to repeat it.

import { RaftlogError } from "./errors.js";
import { textOf } from "./thrown.js";

/** A failed attempt. It never leaves the package. */
export class Failure extends RaftlogError {
  /** The request may have taken effect. */
  isUncertain = true;
  /** Another attempt would not help. */
  isFinal = false;
  /** The handshake fails until somebody changes a setting or a certificate. Another node may still serve the request. */
  isTlsMismatch = false;
  /** The server wants no repetition for so many milliseconds. */
  retryAfter = 0;
  /** That of the response, or 0. */
  status = 0;

  static ofStranger(address: string): Failure {
    return new Failure(`${address}: the answer is not that of a node`, "");
  }

  /** A copy for an attempt that was not sent. */
  withoutEffect(): Failure {
    return Object.assign(new Failure(this.message, this.reason, this.details, { cause: this.cause }), this, { isUncertain: false });
  }

  /** How much it says about a call that runs out of time. */
  get weight(): number {
    if (this.reason) return 2;
    return this.isTlsMismatch ? 1 : 0;
  }

  get isExpired(): boolean {
    return this.reason === "OUT_OF_RANGE" && typeof this.details.expired_through === "number";
  }
}

/** These come with a status that is retried otherwise. */
const FINAL_REASONS = ["DISK_FULL", "FEATURE_UNAVAILABLE", "SEQUENCE_REUSED", "SEQUENCE_FORGOTTEN"];
/** Node.js tells that there was no connection. Browsers do not. */
const UNSENT_CODES = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];
/** A proxy gives no reason. */
const DENIALS: Record<number, string> = { 401: "UNAUTHENTICATED", 403: "FORBIDDEN" };
/** A node rejects such a request without a problem document. */
const HEAD_TOO_LONG = { reason: "INVALID_REQUEST", detail: "the URL and headers are too long: use fewer subjects, prefixes or tags, or a shorter token" };
/** These are results of OpenSSL's verification of the server's certificate, and of the check of its name. */
const UNKNOWN_CA_CODES = /^(UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)|CERT_(SIGNATURE_FAILURE|UNTRUSTED))|SELF_SIGNED_CERT/;
const WRONG_NAME_CODES = /^(ERR_TLS_CERT_ALTNAME_INVALID|HOSTNAME_MISMATCH)$/;
const INVALID_CERTIFICATE_CODES = /^(CERT_|CRL_|UNABLE_TO_|ERROR_IN_C|ERR_TLS_CERT_|INVALID_(CA|PURPOSE)$|PATH_LENGTH_)/;
/** The response to the client's greeting is not TLS. */
const PLAINTEXT_CODES = /^ERR_SSL_(WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG)$/;
/** The server has refused the handshake or the client's certificate. */
const HANDSHAKE_CODES = /^ERR_SSL_.*(CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE|PROTOCOL_VERSION)/;
/** A wrong header of a proxy must not stop a worker for days. */
const RETRY_AFTER_MAX = 300_000;
const TEMPORARY = [429, 503];
const ITEM_RETRY_AFTER = 1_000;

/** The failure that a problem document, or the lack of one, stands for. */
export function refusal(address: string, status: number, body: string): Failure {
  let problem: Record<string, unknown> = {};
  try {
    problem = { ...(JSON.parse(body) as object) };
  } catch {
    // Any other status is that of a proxy.
    if (status === 414 || status === 431) problem = { ...HEAD_TOO_LONG };
  }
  return Object.assign(toRefusal(address, status, problem), { status });
}

/** The failure of one item of a request. It waits as long as `Retry-After` would say for a whole request. */
export function problemFailure(address: string, problem: Record<string, unknown>): Failure {
  const status = Number(problem.status);
  return Object.assign(toRefusal(address, status, problem), { retryAfter: TEMPORARY.includes(status) ? ITEM_RETRY_AFTER : 0 });
}

function toRefusal(address: string, status: number, problem: Record<string, unknown>): Failure {
  const reason = typeof problem.reason === "string" ? problem.reason : (DENIALS[status] ?? "");
  const detail = typeof problem.detail === "string" ? problem.detail : `status ${status}`;
  const failure = new Failure(`${address}: ${detail.replace(/\p{Cc}/gu, " ")}`, reason, problem);
  failure.isUncertain = problem.appended !== "no" && !(status in DENIALS);
  failure.isFinal = FINAL_REASONS.includes(reason) || (status < 500 && status !== 408 && status !== 429);
  return failure;
}

/** The header has seconds or a date. A date is compared with the server's clock, if the response has that. */
function retryAfter(headers: Headers): number {
  const given = headers.get("retry-after") ?? "";
  const sent = Date.parse(headers.get("date") ?? "") || Date.now();
  const milliseconds = Number.isNaN(Number(given)) ? Date.parse(given) - sent : Number(given) * 1_000;
  return milliseconds > 0 ? Math.min(milliseconds, RETRY_AFTER_MAX) : 0;
}

/** The failure that a response without a status of success stands for. */
export async function responseFailure(address: string, response: Response): Promise<Failure> {
  // A browser shows a redirect as status 0.
  if (response.status < 400) return new Failure(`${address}: unexpected redirect`, "");
  const failure = refusal(address, response.status, await response.text());
  failure.retryAfter = retryAfter(response.headers);
  return failure;
}

/** What is wrong with a handshake that has failed with this code, and the way in. */
function tlsMismatch(address: string, code: string): string | undefined {
  if (UNKNOWN_CA_CODES.test(code)) return "the server's certificate is signed by a CA that is not trusted here: give its CA (caFile)";
  if (WRONG_NAME_CODES.test(code)) return `the server's certificate is not for ${new URL(address).hostname}: connect by a name in it`;
  if (INVALID_CERTIFICATE_CODES.test(code)) return `the server's certificate is not valid (${code}): renew it, or correct this host's clock`;
  if (PLAINTEXT_CODES.test(code)) return "the server answers without TLS: connect with http://, or enable TLS there";
  if (HANDSHAKE_CODES.test(code)) return `the server refuses the handshake (${code}): give a certificate that it accepts (certificateFile, keyFile)`;
  return undefined;
}

/** If the handshake fails during a write, node:https has OpenSSL's reason only in the message. */
function codeOf({ code, message }: { code?: unknown; message?: unknown }): string {
  const reason = code === "EPROTO" ? /SSL routines:[^:]*:([^:]+)/.exec(String(message))?.[1] : undefined;
  if (reason) return `ERR_SSL_${reason.toUpperCase().replaceAll(" ", "_")}`;
  return typeof code === "string" ? code : "";
}

/** `volume` is the directory from which the client has its credentials. */
export function toFailure(address: string, error: unknown, volume: string | undefined): Failure {
  if (error instanceof Failure) return error;
  const { name, message = textOf(error), cause } = Object(error) as Partial<Error>;
  // The `fetch` of Node.js wraps the error of the connection, and others throw it.
  const inner = Object(cause ?? error) as { code?: unknown; message?: unknown; syscall?: string };
  const code = codeOf(inner);
  const mismatch = tlsMismatch(address, code);
  if (mismatch) {
    const source = volume ? ` (the client uses the volume ${volume}: mount that of this cluster, or give a CA or an http:// address)` : "";
    return Object.assign(new Failure(`${address}: ${mismatch}${source}`, "", {}, { cause: error }), { isUncertain: false, isTlsMismatch: true });
  }
  // The message of OpenSSL has several lines, and that of a host whose addresses all refuse is empty.
  const isCodeClearer = code !== "" && (cause !== undefined || !/^.+$/.test(message));
  const problem = name === "AbortError" ? "no answer" : (isCodeClearer ? code : message);
  const failure = new Failure(`${address}: ${problem}`, "", {}, { cause: error });
  failure.isUncertain = !(UNSENT_CODES.includes(code) || inner.syscall === "connect");
  return failure;
}
