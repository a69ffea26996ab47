// Runs a module of these tests in a headless Chromium, on a page that this process serves.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable, Writable } from "node:stream";

/** Chromium ends when its pipe is closed, also if this process is killed. The shell then removes the profile. */
const SCRIPT = 'chromium --user-data-dir="$HOME" "$@"; rm -rf "$HOME"';
/** It shows one page and does nothing else: no updates, no services of its vendor. */
const FLAGS = [
  "--headless",
  "--disable-gpu",
  "--disable-quic",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-first-run",
  "--remote-debugging-pipe",
  ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []),
];

interface Message {
  id?: number;
  method?: string;
  error?: object;
  result?: { targetId?: string; sessionId?: string; result?: { value: unknown }; exceptionDetails?: { exception: { description: string } } };
}

export interface Page {
  origin: string;
  /** Calls a function that a module of this directory exports. */
  call(module: string, name: string, ...values: unknown[]): Promise<unknown>;
  close(): void;
}

export async function openPage(port: number): Promise<Page> {
  const server = createServer((request, response) => {
    if (!/^\/(src|test)\/[\w-]+\.js$/.test(request.url ?? "")) return void response.setHeader("content-type", "text/html").end("<!doctype html>");
    readFile(new URL(`..${request.url}`, import.meta.url)).then(
      (code) => response.setHeader("content-type", "text/javascript").end(code),
      () => response.writeHead(404).end(),
    );
  });
  await once(server.listen(port, "127.0.0.1"), "listening");
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;

  const env = { PATH: process.env.PATH, HOME: mkdtempSync(join(tmpdir(), "chromium-")) };
  const child = spawn("/bin/sh", ["-c", SCRIPT, "sh", ...FLAGS], { env, stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
  const commands = child.stdio[3] as Writable;
  const answers = child.stdio[4] as Readable;
  const waiting = new Map<number | string | undefined, (message: Message) => void>();
  const ended = (): never => {
    throw new Error("Chromium has ended");
  };
  child.on("exit", ended);
  let rest = "";
  answers.setEncoding("utf8").on("data", (chunk: string) => {
    const texts = (rest + chunk).split("\0");
    rest = texts.pop() ?? "";
    for (const message of texts.map((text) => JSON.parse(text) as Message)) waiting.get(message.id ?? message.method)?.(message);
  });
  const send = async (method: string, params: object, sessionId?: string): Promise<NonNullable<Message["result"]>> => {
    const id = waiting.size + 1;
    commands.write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    const { result, error } = await new Promise<Message>((resolve) => waiting.set(id, resolve));
    if (!result || result.exceptionDetails) throw new Error(result?.exceptionDetails?.exception.description ?? JSON.stringify(error));
    return result;
  };
  const { targetId } = await send("Target.createTarget", { url: "about:blank" });
  const { sessionId } = await send("Target.attachToTarget", { targetId, flatten: true });
  await send("Page.navigate", { url: origin }, sessionId);
  return {
    origin,
    async call(module, name, ...values) {
      const expression = `import("${origin}/test/${module}.js").then((it) => it.${name}(...${JSON.stringify(values)}))`;
      return (await send("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true }, sessionId)).result?.value;
    },
    close() {
      child.off("exit", ended);
      commands.destroy();
      answers.destroy();
      server.close().closeAllConnections();
    },
  };
}
