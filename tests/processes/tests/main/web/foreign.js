// Tries the ways in which a page can submit to a node of another origin, or read from it. Returns what it has read.
async ({ node, method, frame }) => {
  const operations = `${node}/v1/operations`;
  const read = [];
  const load = (tag, properties) =>
    new Promise((resolve) => {
      const element = Object.assign(document.createElement(tag), properties, { onload: resolve, onerror: resolve });
      document.body.append(element);
    });
  const attempt = async (url, options) => {
    const text = await fetch(url, options).then((response) => response.text(), () => "");
    if (text) read.push(text);
  };

  const submission = JSON.stringify({ operations: [{ data: "submission" }] });
  for (const mode of ["cors", "no-cors"]) {
    // Without a referrer, the origin of a request may be "null".
    for (const referrerPolicy of ["origin", "no-referrer"]) {
      const post = (url, body, headers) => attempt(url, { method: "POST", mode, referrerPolicy, body, headers });
      await post(operations, "fetch");
      await post(operations, "fetch with a preflight", { "Idempotency-Key": "key" });
      await post(`${node}/v1/submissions`, submission);
      await post(`${node}/v1/query`, "last");
      await post(node + method, new Uint8Array(frame));
      for (const type of ["application/grpc", "text/plain", "text/plain; application/grpc"]) {
        await post(node + method, new Uint8Array(frame), { "Content-Type": type });
      }
      for (const url of [operations, `${operations}/1`, `${node}/v1/status`]) {
        await attempt(url, { mode, referrerPolicy });
      }
    }
  }

  const target = `frame-${Math.random()}`;
  await load("iframe", { name: target });
  const form = Object.assign(document.createElement("form"), { method: "POST", action: operations, target });
  form.innerHTML = "<input name=by value=form>";
  document.body.append(form);
  await new Promise((resolve) => {
    document.getElementsByName(target)[0].onload = resolve;
    form.submit();
  });

  await load("script", { src: `${operations}/1` });
  if (window.stolen) read.push(window.stolen);

  const events = new EventSource(`${operations}?from=1`);
  const event = await new Promise((resolve) => (events.onmessage = events.onerror = resolve));
  events.close();
  if (event.data) read.push(event.data);
  return read;
}
