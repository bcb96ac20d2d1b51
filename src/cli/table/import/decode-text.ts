// Decodes an import file as UTF-8 or UTF-16. Invalid bytes are an error, because a replacement character would change the data.

import { TextDecoder } from "node:util";
import { BadInput } from "./bad-input.js";
import { binaryFormatOf } from "./other-formats.js";

const HEAD_BYTES = 4;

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
  const format = binaryFormatOf(hex);
  if (format !== undefined) throw new BadInput(`the file is ${format}`);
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
    let valid = "";
    for (const byte of chunk) {
      const character = tryDecode(this.#follower, Uint8Array.of(byte));
      if (character === undefined) break;
      valid += character;
    }
    yield valid;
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
