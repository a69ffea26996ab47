// The meaning of a failed attempt: whether it may have taken effect, and whether and when to repeat it.

import { RaftlogError } from "./errors.js";
import { textOf } from "./thrown.js";

/** A failed attempt. It never leaves the package. */
export class Failure extends RaftlogError {
  /** The request may have taken effect. */
  isUncertain = true;
  /** Another attempt would not help. */
  isFinal = false;
  /** The server wants no repetition for so many milliseconds. */
  retryAfter = 0;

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
/** The client has refused the server's certificate. These are the results of OpenSSL's verification, and of the check of the name. */
const UNTRUSTED_CODES = /^(CERT_|CRL_|UNABLE_TO_|ERROR_IN_C|ERR_TLS_CERT_|INVALID_(CA|PURPOSE)$|PATH_LENGTH_|HOSTNAME_MISMATCH)|SELF_SIGNED_CERT/;
/** The server has refused the handshake or the client's certificate, or has no TLS. */
const HANDSHAKE_CODES = /^ERR_SSL_.*(CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE|PROTOCOL_VERSION|WRONG_VERSION_NUMBER)/;
/** A wrong header of a proxy must not stop a worker for days. */
const RETRY_AFTER_MAX = 300_000;

/** The failure that a problem document, or the lack of one, stands for. */
export function refusal(address: string, status: number, body: string): Failure {
  let problem: Record<string, unknown> = {};
  try {
    problem = { ...(JSON.parse(body) as object) };
  } catch {
    // A proxy has answered.
  }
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

export function toFailure(address: string, error: unknown): Failure {
  if (error instanceof Failure) return error;
  const { name, message = textOf(error), cause } = Object(error) as Partial<Error>;
  // The `fetch` of Node.js wraps the error of the connection, and others throw it.
  const { code = "", syscall } = Object(cause ?? error) as { code?: string; syscall?: string };
  const isUntrusted = UNTRUSTED_CODES.test(code);
  const problem = name === "AbortError" ? "no answer" : (cause && code ? code : message);
  const advice = isUntrusted ? " (its certificate is not trusted: check its names and dates, and give its CA in NODE_EXTRA_CA_CERTS)" : "";
  const failure = new Failure(`${address}: ${problem}${advice}`, "", {}, { cause: error });
  failure.isUncertain = !(isUntrusted || HANDSHAKE_CODES.test(code) || UNSENT_CODES.includes(code) || syscall === "connect");
  return failure;
}
