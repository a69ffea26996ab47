// The volume that a pod mounts, with the CA of a cluster and the token of the pod's ServiceAccount.

import { builtin, environmentVariable, isPermitted } from "./runtime.js";

const DEFAULT_DIRECTORY = "/var/run/secrets/raftlog.io";
const VARIABLE = "RAFTLOG_SECRETS_DIR";

export interface Volume {
  directory: string;
  caFile: string;
  tokenFile: string;
}

/** The reason why the path cannot be reached, such as `ENOENT`, or nothing. */
function obstacle(path: string): string | undefined {
  try {
    if (!isPermitted({ name: "read", path })) return "no permission to read it";
    return builtin("fs")?.statSync(path) ? undefined : "this runtime has no files";
  } catch (error) {
    return (error as { code?: string }).code ?? String(error);
  }
}

/** Whether the variable names a directory, or else the default one exists. */
export function mayUseVolume(): boolean {
  const named = environmentVariable(VARIABLE);
  return named === undefined ? obstacle(DEFAULT_DIRECTORY) === undefined : named !== "";
}

/** Throws if only one of the two files is there, or if the variable names no directory. */
export function findVolume(): Volume | undefined {
  if (!mayUseVolume()) return undefined;
  const directory = environmentVariable(VARIABLE) ?? DEFAULT_DIRECTORY;
  // With the dot, a file is an error too.
  const cause = obstacle(`${directory}/.`);
  if (cause) throw new TypeError(`cannot use ${directory}, which ${VARIABLE} names: ${cause}; mount the volume there, or set the variable to nothing`);
  const volume = { directory, caFile: `${directory}/ca.crt`, tokenFile: `${directory}/token` };
  // A file that may not be read is not missing, so that the attempt to read it says why.
  const hasCa = obstacle(volume.caFile) !== "ENOENT";
  const hasToken = obstacle(volume.tokenFile) !== "ENOENT";
  if (hasCa === hasToken) return hasCa ? volume : undefined;
  const problem = hasCa ? "ca.crt but no token" : "token but no ca.crt";
  throw new TypeError(`${directory} has ${problem}: mount a volume with both, or give a CA, a credential or an http:// address`);
}
