// `other-sdk.js COMMAND...` runs the scenarios of the mock server with the driver of another SDK that uses HTTP.

import { spawn } from "node:child_process";
import { EventEmitter, once, setMaxListeners } from "node:events";
import { createInterface } from "node:readline";
import { test } from "node:test";

import type { Call, CallResult } from "./calls.js";
import { scenarios } from "./scenarios.js";
import { Nodes } from "./server.js";

const PATIENCE = { timeout: 300_000 };

const [program = "", ...flags] = process.argv.slice(2);
const nodes = new Nodes();
const addresses = await nodes.start();
// One client lives through all scenarios, so none may leave it unusable.
const driver = spawn(program, [...flags, addresses.join()], { stdio: ["pipe", "pipe", "inherit"] });
const ended = new AbortController();
driver.on("exit", () => ended.abort("the driver has ended"));

const responses = new EventEmitter();
setMaxListeners(Infinity, responses, ended.signal);
createInterface(driver.stdout).on("line", (line) => {
  const response = JSON.parse(line) as { id: number };
  responses.emit(String(response.id), response);
});

let calls = 0;
async function call(given: Partial<Call>): Promise<CallResult> {
  const id = ++calls;
  driver.stdin.write(`${JSON.stringify({ id, timeout_ms: 60_000, ...given })}\n`);
  const [response] = (await once(responses, String(id), { signal: ended.signal })) as [CallResult];
  return response;
}

for (const [name, play] of Object.entries(scenarios)) await test(name, PATIENCE, () => play({ nodes, call }));
driver.kill();
nodes.stop();
