// Reads certificates and tokens from files, and follows their changes.

import type { Logger } from "./options.js";
import { requireBuiltin } from "./runtime.js";

const SECRET = /-----BEGIN|^\s*eyJ/;

/** Windows PowerShell writes UTF-16 or UTF-8, each with a byte order mark. */
function readText(path: string): string {
  const { readFileSync } = requireBuiltin("fs");
  try {
    const bytes = readFileSync(path);
    return bytes.toString(bytes[0] === 0xff ? "utf16le" : "utf8").replaceAll("\ufeff", "");
  } catch (error) {
    // The error of Node.js quotes the path.
    if (SECRET.test(path)) throw new TypeError("a key, certificate or token was given in place of a file name");
    throw new TypeError(`cannot read ${path}: check its path and permissions`, { cause: error });
  }
}

/**
 * Returns a function that gives the credential in these files, and a new one once they have changed and are usable. `decode` gets their
 * texts by path, and throws if they are not. That is an error now, and later a warning.
 */
export function followFiles<Credential>(paths: readonly string[], decode: (texts: Map<string, string>) => Credential, logger: Logger): () => Credential {
  let seen: Map<string, string> | undefined;
  let credential: Credential;
  let hasWarned = false;
  const load = (): void => {
    const texts = new Map(paths.map((path) => [path, readText(path)]));
    hasWarned = false;
    if (paths.every((path) => texts.get(path) === seen?.get(path))) return;
    seen = texts;
    try {
      credential = decode(texts);
    } catch (error) {
      throw new TypeError(`cannot use ${paths.join(", ")}: ${(error as Error).message}`, { cause: error });
    }
  };
  load();
  return () => {
    try {
      load();
    } catch (error) {
      if (!hasWarned) logger.warn(`${(error as Error).message}; the client keeps the previous credentials`);
      hasWarned = true;
    }
    return credential;
  };
}
