// `driver.js [--browser PORT] ADDRESS[,ADDRESS...]`: answers the call in each line of standard input, concurrently. With `--browser`, a
// page at http://127.0.0.1:PORT makes the calls.

import { createInterface } from "node:readline";

import { openPage } from "./browser.js";
import { type CallResult, answer, type Call, sharedClient } from "./calls.js";

const addresses = process.argv.at(-1) ?? "";
const page = process.argv[2] === "--browser" ? await openPage(Number(process.argv[3])) : undefined;
// Unusable credentials end the driver at its start.
if (!page) sharedClient(addresses);
for await (const line of createInterface(process.stdin)) {
  const call = JSON.parse(line) as Call & { id: number };
  const answered = page ? (page.call("calls", "answer", addresses, call) as Promise<CallResult>) : answer(addresses, call);
  void answered.then((fields) => console.log(JSON.stringify({ ...fields, id: call.id })));
}
process.exit();
