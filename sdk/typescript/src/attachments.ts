// JSON with attachments, in which the data of operations travel as they are. An attachment is the byte 0, a length, and that many bytes.

export const ATTACHMENTS = "application/vnd.raftlog.attachments";
/** A node that does not know attachments responds with plain JSON. */
export const ACCEPT_ATTACHMENTS = { accept: `${ATTACHMENTS}, application/json` };

const MARK = 0;
const LENGTH_BYTES = 4;

const decoder = new TextDecoder();

/** The document of a response, and the data of its operations in their order. Without attachments, the document has the data. */
export interface Detached<Document> {
  document: Document;
  attachments: Iterator<Uint8Array, undefined>;
}

export function attach(json: string, attachments: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const text = new TextEncoder().encode(json);
  const body = new Uint8Array(attachments.reduce((sum, data) => sum + 1 + LENGTH_BYTES + data.length, text.length));
  const view = new DataView(body.buffer);
  body.set(text);
  let at = text.length;
  for (const data of attachments) {
    view.setUint8(at, MARK);
    view.setUint32(at + 1, data.length);
    body.set(data, at + 1 + LENGTH_BYTES);
    at += 1 + LENGTH_BYTES + data.length;
  }
  return body;
}

/** Each attachment gets a buffer of its own, so that it keeps no data of other callers alive or within reach. */
export async function detach<Document>(response: Response): Promise<Detached<Document>> {
  const body = new Uint8Array(await response.arrayBuffer());
  const view = new DataView(body.buffer);
  const attachments: Uint8Array[] = [];
  let json = "";
  let at = 0;
  for (let mark = body.indexOf(MARK); mark >= 0; mark = body.indexOf(MARK, at)) {
    if (mark > at) json += decoder.decode(body.subarray(at, mark));
    const start = mark + 1 + LENGTH_BYTES;
    at = start + view.getUint32(mark + 1);
    if (at > body.length) throw new RangeError("the response ends within an attachment");
    attachments.push(body.slice(start, at));
  }
  return { document: JSON.parse(json + decoder.decode(body.subarray(at))) as Document, attachments: attachments.values() };
}
