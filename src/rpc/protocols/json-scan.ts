// Scans JSON text before it is parsed.

const QUOTE = '"'.charCodeAt(0);
const ESCAPE = "\\".charCodeAt(0);
const STRUCTURAL = byteSet("{[,:");
const NUMERIC = byteSet("0123456789+-.eE");
/** The text, the parsed strings and the message each have a copy. */
const COPIES = 3;
/** One parsed value, and the field or nested message that it becomes. */
const VALUE_BYTES = 256;
/** 2^53 has this many digits. */
const MIN_UNSAFE_DIGITS = 16;
const DECODER = new TextDecoder();

/** Estimates the memory of parsing the text into a message. */
export function decodedJsonBytes(json: Uint8Array): number {
  let values = 1;
  for (let at = 0; at < json.length; at += 1) {
    const byte = json[at] ?? 0;
    if (byte === QUOTE) at = endOfString(json, at);
    else values += STRUCTURAL[byte] ?? 0;
  }
  return COPIES * json.length + values * VALUE_BYTES;
}

/**
 * Returns the text with quotes around the numbers that `JSON.parse` would round. Python and PHP send 64-bit ids as JSON numbers, and
 * protobuf's JSON mapping accepts every number as a string too.
 */
export function withExactNumbers(json: Uint8Array): string {
  let text = "";
  let copied = 0;
  for (let at = 0; at < json.length; at += 1) {
    if (json[at] === QUOTE) at = endOfString(json, at);
    if (NUMERIC[json[at] ?? 0] !== 1) continue;
    const start = at;
    while (NUMERIC[json[at + 1] ?? 0] === 1) at += 1;
    if (at + 1 - start < MIN_UNSAFE_DIGITS) continue;
    const number = DECODER.decode(json.subarray(start, at + 1));
    if (!(Math.abs(Number(number)) > Number.MAX_SAFE_INTEGER)) continue;
    text += `${DECODER.decode(json.subarray(copied, start))}"${number}"`;
    copied = at + 1;
  }
  return text + DECODER.decode(json.subarray(copied));
}

/** Returns the position of the closing quote. */
function endOfString(json: Uint8Array, opening: number): number {
  let at = opening + 1;
  while (at < json.length && json[at] !== QUOTE) at += json[at] === ESCAPE ? 2 : 1;
  return at;
}

function byteSet(characters: string): Uint8Array {
  const set = new Uint8Array(256);
  for (const byte of Buffer.from(characters)) set[byte] = 1;
  return set;
}
