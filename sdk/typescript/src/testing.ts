// A cluster for the tests of an application. This file needs Node.js.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

import { Client } from "./client.js";
import { after } from "./clock.js";
import { mayUseVolume } from "./volume.js";

/** The command of a state machine may have to compile it first. */
const START_TIMEOUT = 120_000;
const STOP_TIMEOUT = 10_000;

/** A running `raftctl dev`: one member with an empty log, on a free port. */
export interface DevServer {
  /** `HOST:PORT`. In a pod that mounts the volume of a cluster, it begins with `http://`, so that clients do not use that volume. */
  address: string;
  client: Client;
  /** Stops the server. It also stops when this process ends. */
  stop: () => Promise<void>;
}

/**
 * Runs `raftctl dev` with these further flags, and returns once an append would succeed. The binary is the one in the environment
 * variable `RAFTCTL`, or else `raftctl` on the `PATH`.
 */
export async function startDevServer(...flags: string[]): Promise<DevServer> {
  const binary = process.env.RAFTCTL || "raftctl";
  const child = spawn(binary, ["dev", "--listen", "127.0.0.1:0", "--stop-on-stdin-close", ...flags], { stdio: ["pipe", "pipe", "inherit"] });
  const ended = new Promise<Error>((resolve) => {
    child.on("error", (error) => resolve(new Error(`cannot start ${binary}: ${error.message}; install raftctl, or set RAFTCTL to its path`)));
    child.on("exit", () => resolve(new Error("raftctl dev did not become ready: see its output on stderr")));
  });
  const killUnless = async <Value>(work: Promise<Value>, limit: number): Promise<Value> => {
    const cancel = after(limit, () => child.kill("SIGKILL"));
    return work.finally(cancel);
  };
  const firstLine = new Promise<string>((resolve) => createInterface(child.stdout).once("line", resolve));
  const line = await killUnless(Promise.race([firstLine, ended]), START_TIMEOUT);
  if (line instanceof Error) throw line;
  // A test that forgets to stop the server still ends.
  child.stdout.destroy();
  child.unref();
  const { address: listening } = JSON.parse(line) as { address: string };
  const address = mayUseVolume() ? `http://${listening}` : listening;
  const stop = async (): Promise<void> => {
    child.ref();
    child.stdin.destroy();
    await killUnless(ended, STOP_TIMEOUT);
  };
  return { address, client: new Client(address), stop };
}
