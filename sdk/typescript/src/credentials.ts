// Decides how a client reaches the nodes: with the credentials that the program gives, with those of the pod's volume, or without any.

import { followFiles } from "./credential-files.js";
import type { ClientOptions, Fetch, Logger } from "./options.js";
import { tlsFetch } from "./tls-fetch.js";
import { findVolume } from "./volume.js";

export interface Credentials {
  /** For addresses that have none. */
  scheme: "http" | "https";
  /** Without it, the global one is used. */
  fetch: Fetch | undefined;
  token: ClientOptions["token"];
  /** The directory of the volume, if they come from there. */
  volume?: string;
}

export const UNUSABLE_TOKEN = "it is empty, or has characters that no token has";

/** The error of `fetch` about an invalid header would quote the token. */
export function isToken(text: string): boolean {
  return /^[!-~]+$/.test(text.trim());
}

function followToken(file: string, logger: Logger): () => string {
  const decode = (texts: Map<string, string>): string => {
    const token = texts.get(file) ?? "";
    if (!isToken(token)) throw new TypeError(UNUSABLE_TOKEN);
    return token;
  };
  return followFiles([file], decode, logger);
}

function fromOptions(options: ClientOptions, hasPlaintext: boolean, logger: Logger): Credentials {
  const { caFile, certificateFile, keyFile, tokenFile, token, fetch } = options;
  const hasPem = (caFile ?? certificateFile) !== undefined;
  const hasFiles = hasPem || tokenFile !== undefined;
  if ((certificateFile === undefined) !== (keyFile === undefined)) throw new TypeError("give both certificateFile and keyFile");
  if (hasPem && fetch) throw new TypeError("give either fetch or PEM files, not both");
  if (tokenFile !== undefined && token !== undefined) throw new TypeError("give either token or tokenFile, not both");
  if (hasFiles && hasPlaintext) throw new TypeError("tokens and certificates need TLS: replace http:// with https://");
  return {
    scheme: hasFiles ? "https" : "http",
    fetch: hasPem ? tlsFetch(options, logger) : fetch,
    token: tokenFile === undefined ? token : followToken(tokenFile, logger),
  };
}

/** `addresses` are as the program has given them. */
export function chooseCredentials(addresses: readonly string[], options: ClientOptions, logger: Logger): Credentials {
  const { caFile, certificateFile, keyFile, tokenFile, token, fetch } = options;
  const hasPlaintext = addresses.some((address) => /^http:\/\//i.test(address));
  const hasChosen = hasPlaintext || [caFile, certificateFile, keyFile, tokenFile, token, fetch].some((given) => given !== undefined);
  const volume = hasChosen ? undefined : findVolume();
  return { ...fromOptions(volume ?? options, hasPlaintext, logger), volume: volume?.directory };
}
