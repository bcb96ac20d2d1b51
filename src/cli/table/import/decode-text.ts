// Decodes an import file as UTF-8 or UTF-16. Invalid bytes are an error, because a replacement character would change the data.

import { TextDecoder } from "node:util";
import { BadInput } from "./bad-input.js";

const HEAD_BYTES = 4;

/** The first bytes in hexadecimal of files that are not JSON text, and what to do. */
const FOREIGN_FORMS: readonly (readonly [RegExp, string])[] = [
  [
    /^1f8b08/,
    "compressed with gzip: pipe it in, as in `gzip -dc FILE | placement-center table import TABLE -`",
  ],
  [/^(28b52ffd|fd377a58|425a683|04224d18)/, "compressed: decompress it first"],
  [/^504b0304/, "a zip archive or a spreadsheet: extract its rows as JSON"],
  [/^524e4d41/, "a backup: read its rows with `table export --backup`"],
  [/^(fffe0000|0000feff|..000000|000000..)/, "UTF-32 text: save it as UTF-8"],
];

/** @throws BadInput after it has yielded all text in front of the problem */
export async function* decodeText(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  let decoder: StrictDecoder | undefined;
  let head = Buffer.alloc(0);
  for await (const chunk of chunks) {
    if (decoder !== undefined) yield* decoder.decode(chunk);
    else {
      head = Buffer.concat([head, chunk]);
      if (head.length < HEAD_BYTES) continue;
      decoder = new StrictDecoder(encodingOf(head));
      yield* decoder.decode(head);
    }
  }
  if (decoder === undefined) {
    decoder = new StrictDecoder(encodingOf(head));
    yield* decoder.decode(head);
  }
  decoder.end();
}

/** JSON begins with an ASCII character, so UTF-16 without a byte order mark begins with a zero and another byte. */
function encodingOf(head: Buffer): string {
  const hex = head.toString("hex", 0, HEAD_BYTES);
  const [, form] = FOREIGN_FORMS.find(([start]) => start.test(hex)) ?? [];
  if (form !== undefined) throw new BadInput(`the file is ${form}`);
  if (/^(fffe|..00)/.test(hex)) return "utf-16le";
  return /^(feff|00)/.test(hex) ? "utf-16be" : "utf-8";
}

class StrictDecoder {
  readonly #decoder: TextDecoder;
  /** An error does not say where it is. This decoder stays one chunk behind, so that it can repeat that chunk byte by byte. */
  readonly #follower: TextDecoder;

  constructor(encoding: string) {
    this.#decoder = new TextDecoder(encoding, { fatal: true });
    this.#follower = new TextDecoder(encoding, { fatal: true });
  }

  *decode(chunk: Uint8Array): Generator<string> {
    const text = tryDecode(this.#decoder, chunk);
    if (text !== undefined) {
      tryDecode(this.#follower, chunk);
      yield text;
      return;
    }
    for (const byte of chunk) {
      const character = tryDecode(this.#follower, Uint8Array.of(byte));
      if (character === undefined) break;
      yield character;
    }
    throw new BadInput(
      `the text is not valid ${this.#decoder.encoding.toUpperCase()}: save the file as UTF-8, or convert it, as in \`iconv -f WINDOWS-1252 -t UTF-8\``,
    );
  }

  end(): void {
    if (tryDecode(this.#decoder, undefined) === undefined)
      throw new BadInput("the file ends within a character: it is truncated, or mixes two encodings");
  }
}

/** Returns undefined if the bytes are invalid. @param bytes is undefined at the end of the file */
function tryDecode(decoder: TextDecoder, bytes: Uint8Array | undefined): string | undefined {
  try {
    return decoder.decode(bytes, { stream: bytes !== undefined });
  } catch {
    return undefined;
  }
}
