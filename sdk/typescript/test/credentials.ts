// The volume of a pod, the options that name files, and handshakes that fail.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer, type RequestListener, type ServerResponse } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { type AddressInfo, createServer as createNetServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import type { TLSSocket } from "node:tls";
import { inspect } from "node:util";

import { AppendError, Client } from "../src/index.js";
import { startDevServer } from "../src/testing.js";

/** Less than the clients' timeout, so a refusal that is retried fails its test. */
const PATIENCE = { timeout: 40_000 };
const QUIET = { timeout: 60_000, logger: { warn: (): void => undefined } };
const PAID = { data: "paid" };
const EVENT = 'id: 1\ndata: {"index": 1, "data": "a"}\n\n';

const root = mkdtempSync(join(tmpdir(), "credentials-"));
process.on("exit", () => rmSync(root, { recursive: true }));

/** A certificate for 127.0.0.1 that is its own CA. */
function newIdentity(name: string, host = "IP:127.0.0.1"): { cert: string; key: string } {
  const flags = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name} -addext subjectAltName=${host} -keyout key`;
  const cert = execFileSync("openssl", flags.split(" "), { cwd: root, stdio: "pipe", encoding: "utf8" });
  return { cert, key: readFileSync(join(root, "key"), "utf8") };
}

const ours = newIdentity("ours");
const theirs = newIdentity("theirs");

/** Replaces all files at once, as the kubelet does. */
function project(directory: string, files: Record<string, string | Buffer>): void {
  const version = mkdtempSync(join(directory, "..version"));
  for (const [name, content] of Object.entries(files)) {
    writeFileSync(join(version, name), content);
    rmSync(join(directory, name), { force: true });
    symlinkSync(join("..data", name), join(directory, name));
  }
  symlinkSync(version, join(directory, "..new"));
  renameSync(join(directory, "..new"), join(directory, "..data"));
}

function setVariable(t: TestContext, name: string, value: string): void {
  process.env[name] = value;
  t.after(() => delete process.env[name]);
}

function mount(t: TestContext, files: Record<string, string | Buffer> = { "ca.crt": ours.cert, token: "secret" }): string {
  const directory = mkdtempSync(join(root, "volume-"));
  project(directory, files);
  setVariable(t, "RAFTLOG_SECRETS_DIR", directory);
  return directory;
}

const acknowledge: RequestListener = (_, response) => void response.end('{"outcomes": [{"first_index": 1}]}');

/** Without an identity, it has no TLS. `seen` gets the token or the certificate of each request, except those for sessions. */
async function startNode(t: TestContext, identity: typeof ours | undefined, respond = acknowledge) {
  const seen: unknown[] = [];
  const listener: RequestListener = (request, response) => {
    if (request.url?.startsWith("/v1/sessions")) return void response.end('{"client_id": "a"}');
    seen.push(request.headers.authorization ?? (identity && (request.socket as TLSSocket).getPeerX509Certificate()?.subject));
    respond(request, response);
  };
  const secure = identity && createTlsServer({ ...identity, requestCert: true, rejectUnauthorized: false }, listener);
  const server = secure ?? createServer(listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const replaceIdentity = (next: typeof ours): void => {
    secure?.setSecureContext(next);
    secure?.setTicketKeys(Buffer.from(crypto.getRandomValues(new Uint8Array(48))));
    server.closeAllConnections();
  };
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, seen, server, replaceIdentity };
}

await test("an open client follows the token and the CA of the volume", PATIENCE, async (t) => {
  const directory = mount(t);
  const node = await startNode(t, ours);
  const warnings: string[] = [];
  const client = new Client(node.address, { logger: { warn: (line) => warnings.push(line) } });
  await new Client(`https://${node.address}`).append(PAID);
  await client.append(PAID);
  project(directory, { "ca.crt": theirs.cert, token: Buffer.from("\ufeffrotated\r\n", "utf16le") });
  node.replaceIdentity(theirs);
  await client.append(PAID);
  project(directory, { "ca.crt": "", token: "" });
  await client.append(PAID);
  await client.append(PAID);
  assert.deepEqual(node.seen, ["secret", "secret", "rotated", "rotated", "rotated"].map((token) => `Bearer ${token}`));
  assert.equal(warnings.length, 2);
});

await test("a program that chooses anything gets nothing from the volume", PATIENCE, async (t) => {
  const directory = mount(t);
  const plain = await startNode(t, undefined);
  const secure = await startNode(t, ours);
  await new Client(`http://${plain.address}`).append(PAID);
  await new Client([plain.address, `HTTP://${plain.address}`]).append(PAID);
  await new Client(plain.address, { fetch }).append(PAID);
  await new Client(secure.address, { caFile: join(directory, "ca.crt") }).append(PAID);
  await assert.rejects(new Client(`https://${secure.address}`, { token: "own" }).append(PAID), /not trusted here: give its CA \(caFile\); nothing/);
  const { client, address, stop } = await startDevServer();
  t.after(stop);
  await client.append(PAID);
  await new Client(address).append(PAID);
  for (const other of ["", mkdtempSync(join(root, "empty-"))]) {
    process.env.RAFTLOG_SECRETS_DIR = other;
    await new Client(plain.address).append(PAID);
  }
  assert.deepEqual([...plain.seen, ...secure.seen].filter(Boolean), []);
});

await test("a name's next address gets the attempt after a failure", PATIENCE, async (t) => {
  const named = newIdentity("named", "DNS:nodes.test");
  mount(t, { "ca.crt": named.cert, token: "secret" });
  const node = await startNode(t, named);
  const port = Number(node.address.split(":")[1]);
  const leaderless = createTlsServer(named, (_, response) => void response.writeHead(503).end());
  const frozen = createNetServer((socket) => t.after(() => socket.destroy()));
  await Promise.all([once(leaderless.listen(port, "127.0.0.2"), "listening"), once(frozen.listen(port, "127.0.0.3"), "listening")]);
  t.after(() => leaderless.close().closeAllConnections());
  t.after(() => frozen.close());
  const found = ["127.0.0.2", "127.0.0.3", "127.0.0.1"].map((address) => ({ address, family: 4 }));
  t.mock.method(dns, "lookup", (_host: string, _options: unknown, done: (error: null, all: unknown) => void) => setImmediate(done, null, found));
  await new Client(`nodes.test:${port}`, QUIET).append(PAID);
  assert.equal(node.seen.length, 1);
});

await test("an incomplete volume and conflicting options are errors", (t) => {
  for (const [files, message] of [
    [{ "ca.crt": ours.cert }, /has ca.crt but no token/],
    [{ token: "secret" }, /has token but no ca.crt/],
    [{ "ca.crt": "", token: "secret" }, /ca.crt: a certificate is missing/],
    [{ "ca.crt": ours.cert, token: "sec ret" }, /token: it is empty, or has characters that no token has$/],
  ] as const) {
    mount(t, files);
    assert.throws(() => new Client("a:1"), message);
  }
  setVariable(t, "RAFTLOG_SECRETS_DIR", join(root, "missing"));
  assert.throws(() => new Client("a:1"), /missing, which RAFTLOG_SECRETS_DIR names: ENOENT/);
  // Unlike a permission, a loop of links stops root too.
  const unreadable = mount(t, {});
  for (const name of ["ca.crt", "token"]) symlinkSync(name, join(unreadable, name));
  assert.throws(() => new Client("a:1"), /cannot read/);
  assert.throws(() => new Client("http://a:1", { caFile: "ca" }), /need TLS/);
  assert.throws(() => new Client("a:1", { caFile: "ca", fetch }), /either fetch or/);
  assert.throws(() => new Client("a:1", { tokenFile: "token", token: "a" }), /either token or/);
  assert.throws(() => new Client("a:1", { keyFile: "key" }), /both certificateFile and keyFile/);
  assert.throws(() => new Client("a:1", { certificateFile: ours.key, keyFile: ours.key }), (error) => !inspect(error).includes("BEGIN"));
});

await test("a failed handshake ends every kind of call at once, and names the way in", PATIENCE, async (t) => {
  const elsewhere = newIdentity("elsewhere", "DNS:elsewhere");
  const directory = mount(t, { "ca.crt": ours.cert + elsewhere.cert, token: "secret" });
  setVariable(t, "NODE_TLS_REJECT_UNAUTHORIZED", "0");
  for (const [identity, words] of [[theirs, "not trusted here"], [elsewhere, "is not for 127.0.0.1"], [undefined, "without TLS"]] as const) {
    const nodes = [await startNode(t, identity), await startNode(t, identity)];
    const client = new Client(nodes.map(({ address }) => address), QUIET);
    const message = new RegExp(`^.*${words}.*the volume ${directory}.*$`);
    const error = await client.append(PAID).catch((thrown: unknown) => thrown);
    assert.ok(error instanceof AppendError);
    assert.match(error.message, message);
    assert.equal(error.appended, "no");
    assert.ok(!inspect(error, { depth: Infinity }).includes("secret"));
    await assert.rejects(client.follow().next(), { message });
    await assert.rejects(client.consume("a", { start: "new" }, () => undefined), { message });
    assert.deepEqual(nodes.flatMap(({ seen }) => seen), []);
    // One such node stops nothing.
    await new Client([...nodes, await startNode(t, ours)].map(({ address }) => address)).append(PAID);
  }
});

await test("a watch and a worker outlast a CA that reaches the server first", PATIENCE, async (t) => {
  const directory = mount(t);
  const stop = new AbortController();
  t.after(() => stop.abort());
  const node = await startNode(t, ours, ({ method, url, headers }, response) => {
    if (method === "PUT") response.end('{"lease_timeout": "30s"}');
    else if (method === "GET") response.write(EVENT);
    else if (url?.includes("/pull")) node.server.emit(`pull with ${headers.authorization}`);
  });
  const warned = new Set<string>();
  const warn = (line: string): void => {
    if (line.includes("not trusted here")) warned.add(line.slice(0, "follow".length));
    if (warned.size === 2) project(directory, { "ca.crt": theirs.cert, token: "rotated" });
  };
  const client = new Client(node.address, { logger: { warn } });
  const events = client.follow({}, { signal: stop.signal });
  await events.next();
  const worker = client.consume("a", { start: "new" }, () => undefined, { signal: stop.signal });
  await once(node.server, "pull with Bearer secret");
  node.replaceIdentity(theirs);
  const [event] = await Promise.all([events.next(), Promise.race([worker, once(node.server, "pull with Bearer rotated")])]);
  assert.equal(event.done, false);
  node.server.removeAllListeners("request").on("request", (_, response: ServerResponse) => response.end('{"leases": []}'));
  node.server.closeAllConnections();
  stop.abort();
  await worker;
});

await test("a client follows its certificate once the key matches", PATIENCE, async (t) => {
  const directory = join(root, "host");
  mkdirSync(directory);
  const node = await startNode(t, ours);
  project(directory, { ca: ours.cert, ...ours });
  const files = { caFile: join(directory, "ca"), certificateFile: join(directory, "cert"), keyFile: join(directory, "key") };
  const client = new Client(node.address, { ...QUIET, ...files });
  for (const identity of [ours, { ...ours, cert: theirs.cert }, theirs]) {
    project(directory, { ca: ours.cert, ...identity });
    await client.append(PAID);
  }
  assert.deepEqual(node.seen, ["CN=ours", "CN=ours", "CN=theirs"]);
});

await test("with the volume, a call shares connections, follows no redirect, and ends with its signal", PATIENCE, async (t) => {
  mount(t);
  const plain = await startNode(t, undefined);
  const moved = await startNode(t, ours, (_, response) => void response.writeHead(307, { location: `http://${plain.address}` }).end());
  const sound = await startNode(t, ours);
  let connections = 0;
  sound.server.on("connection", () => connections++);
  const client = new Client([moved.address, sound.address]);
  for (let count = 0; count < 3; count++) await client.append(PAID);
  assert.deepEqual([plain.seen, connections], [[], 1]);

  for (const begin of [(): void => undefined, (response: ServerResponse): void => void response.write("{")]) {
    const stop = new AbortController();
    const arrived = Promise.withResolvers<ServerResponse>();
    const silent = await startNode(t, ours, (_, response) => {
      begin(response);
      arrived.resolve(response);
    });
    const call = new Client(silent.address).append(PAID, { signal: stop.signal });
    const response = await arrived.promise;
    stop.abort();
    await Promise.all([assert.rejects(call, { reason: "ABORTED", appended: "unknown" }), once(response, "close")]);
  }

  const streaming = await startNode(t, ours, (_, response) => void response.write(EVENT));
  const closed = once(streaming.server, "request").then(([, response]) => once(response as ServerResponse, "close"));
  for await (const { index } of new Client(streaming.address).follow()) if (index === 1) break;
  await closed;
  const complete = await startNode(t, ours, (_, response) => void response.writeHead(204).end());
  assert.ok((await new Client(complete.address).follow({ to: 1 }).next()).done);
});
