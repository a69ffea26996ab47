// Turns the data of an event, or its beginning, into pieces of text for `fill`.

// A string, which may be cut off; a number, `true`, `false` or `null`; an empty object or array; or other punctuation.
const TOKEN = /("[^"\\]*(?:\\.?[^"\\]*)*"?)([ \t\r\n]*:)?|([^ \t\r\n{}[\],]+)|([{[])[ \t\r\n]*([}\]])|[^ \t\r\n]/gs;
// Without these limits, a megabyte of brackets would need gigabytes of spaces. The rest follows on the last line.
const INDENTS_MAX = 20;
const LINES_MAX = 20_000;

// Changes only the white space between the tokens of valid JSON. It does not parse them, which would round large numbers, drop repeated
// keys, reorder keys that are numbers, and resolve escapes.
function* indented(text) {
  let depth = 0;
  let lines = 1;
  const newLine = () => (lines++ < LINES_MAX ? `\n${'  '.repeat(Math.min(depth, INDENTS_MAX))}` : '');
  for (const [token, string, colon, literal, open, close] of text.matchAll(TOKEN)) {
    if (colon) yield* [['key', string], ['', ': ']];
    else if (string) yield ['string', string];
    else if (literal) yield ['literal', literal];
    else if (open) yield ['', open + close];
    else {
      const closes = '}]'.includes(token);
      if (token !== ',') depth += closes ? -1 : 1;
      yield ['', closes ? newLine() + token : token + newLine()];
    }
  }
}

const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

// Each line has the offset, the bytes, and those of them that are printable ASCII.
function hexDump(data, width) {
  const digits = Math.max(4, data.length.toString(16).length);
  const lines = [];
  for (let offset = 0; offset < data.length; offset += width) {
    const row = [...data.subarray(offset, offset + width)];
    const letters = String.fromCharCode(...row.map((byte) => (byte >= 0x20 && byte < 0x7f ? byte : 0x2e)));
    lines.push(`${offset.toString(16).padStart(digits, '0')}  ${row.map((byte) => HEX[byte]).join(' ').padEnd(3 * width)} ${letters}`);
  }
  return lines.join('\n');
}

export function pieces(data, format, isFormatted) {
  if (format === 'binary') return [['', hexDump(data, innerWidth < 600 ? 8 : 16)]];
  // As a stream, the decoder leaves out a character that was cut in two.
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(data, { stream: true });
  return format === 'json' && isFormatted ? indented(text) : [['', text]];
}
