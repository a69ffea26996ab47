// Follows new operations with each library, and prints the messages that it passes on. The argument is the port of a node.
// A proxy breaks the first connection before any operation, and an operation is appended before the library has reconnected.
const { once } = require("node:events");
const net = require("node:net");
const { EventSource } = require("eventsource");
const { EventSourcePolyfill } = require("event-source-polyfill");

const port = Number(process.argv[2]);

async function append(body) {
  const response = await fetch(`http://127.0.0.1:${port}/v1/operations`, { method: "POST", body });
  if (!response.ok) throw new Error(await response.text());
}

async function follow(Library) {
  let isFirst = true;
  const proxy = net.createServer((client) => {
    const node = net.connect(port, "127.0.0.1");
    for (const socket of [client, node]) socket.on("error", () => {});
    client.pipe(node).pipe(client);
    if (!isFirst) return node.once("data", () => append("afterwards"));
    isFirst = false;
    node.on("data", async function breakAfterFirstMessage(bytes) {
      if (!bytes.includes("\n\n")) return;
      node.off("data", breakAfterFirstMessage).unpipe(client);
      await append("meanwhile");
      // Lets the library reconnect at once.
      client.end("a\r\nretry: 1\n\n\r\n0\r\n\r\n");
    });
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const events = new Library(`http://127.0.0.1:${proxy.address().port}/v1/operations?last=0`);
  await new Promise((resolve, reject) => {
    events.onerror = () => events.readyState === events.CLOSED && reject(new Error("the library has given up"));
    events.onmessage = (event) => {
      const { data } = JSON.parse(event.data);
      console.log(data);
      if (data === "afterwards") resolve();
    };
  });
  events.close();
}

follow(EventSource)
  .then(() => follow(EventSourcePolyfill))
  .then(() => process.exit());
