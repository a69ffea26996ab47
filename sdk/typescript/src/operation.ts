/** An operation to append. */
export interface NewOperation {
  /** At least one byte. Text is stored as UTF-8. */
  data: string | Uint8Array;
  /** What the operation is about, such as `orders/42`. */
  subject?: string;
  headers?: Record<string, string>;
  /** Up to 32, such as `student:7`, by which filters and conditions find it. Each has 1 to 128 bytes, without commas and control characters. */
  tags?: readonly string[];
}

/** A committed operation. */
export interface Operation {
  index: number;
  /** RFC 3339 with microseconds, which a `Date` would lose. Null for an operation from before feature level 3. */
  time: string | null;
  subject: string;
  headers: Record<string, string>;
  /** In byte order; absent if it has none. A stub keeps them. */
  tags?: string[];
  submitter: string;
  data: Uint8Array;
  /** `data` as UTF-8, with U+FFFD for other bytes. */
  text: string;
  /** The next operation of the log belongs to the same append. */
  submissionContinues: boolean;
  /** True for a stub, whose data and headers were erased; otherwise absent. */
  erased?: boolean;
}

/** An operation in the HTTP API. */
export type WireOperation = Pick<Operation, "index" | "time" | "subject" | "headers" | "tags" | "submitter" | "erased"> & {
  data?: string;
  data_base64?: string;
  submission_continues?: boolean;
};

const encoder = new TextEncoder();
/** A byte-order mark is a part of the text. */
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** JSON has bytes as text if they are UTF-8, and otherwise in base64. */
export function toBytes(text: string | undefined, base64 = ""): Uint8Array {
  if (text !== undefined) return encoder.encode(text);
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** The arguments of a call have to fit on the stack. */
const ARGUMENTS_MAX = 8_192;

function toBase64(bytes: Uint8Array): string {
  let binary = "";
  for (let at = 0; at < bytes.length; at += ARGUMENTS_MAX) {
    // Spreading the bytes would run an iterator, which is several times slower.
    binary += Reflect.apply(String.fromCharCode, undefined, bytes.subarray(at, at + ARGUMENTS_MAX)) as string;
  }
  return btoa(binary);
}

export function fromWire(wire: WireOperation, attachment?: Uint8Array): Operation {
  const { index, time, subject, headers, submitter } = wire;
  const data = attachment ?? toBytes(wire.data, wire.data_base64);
  const text = wire.data ?? decoder.decode(data);
  const operation: Operation = { index, time, subject, headers, submitter, data, text, submissionContinues: wire.submission_continues ?? false };
  if (wire.tags?.length) operation.tags = wire.tags;
  if (wire.erased) operation.erased = true;
  return operation;
}

export function viewBytes(view: ArrayBufferView): Uint8Array {
  return new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
}

/** A node without tags refuses the field, even if it is empty. */
export function toWireTags(tags: NewOperation["tags"]): NewOperation["tags"] {
  return tags?.length ? tags : undefined;
}

export function toWire({ data, subject, headers, tags }: NewOperation): object {
  if (!ArrayBuffer.isView(data)) return { data, subject, headers, tags: toWireTags(tags) };
  return { data_base64: toBase64(viewBytes(data)), subject, headers, tags: toWireTags(tags) };
}
