// Reads hand-written text files: UTF-8, or UTF-16 as PowerShell writes it, with or without a byte order mark. Other encodings are
// rejected, because replacement characters would end up in folder and cluster names.

import { isUtf8 } from "node:buffer";
import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";

/** Thrown for a file that is not valid text. The message names the file, the line and the cause. */
export class TextInvalid extends Error {
  override readonly name = "TextInvalid";
}

type Encoding = "utf-8" | "utf-16le" | "utf-16be";

/** Matches a line of TOML up to the start of its comment. */
const TOML_COMMENT = /^(?:[^#"']|"(?:[^"\\]|\\.)*"|'[^']*')*#/;

export interface TextOptions {
  /** Allows invalid bytes in TOML comments, which people write in their local code page. */
  readonly isToml?: boolean;
}

const LINE_FEED = 0x0a;

/** @throws TextInvalid, or the file system's error if the file cannot be read */
export async function readTextFile(path: string, options?: TextOptions): Promise<string> {
  return decodeText(await readFile(path), path, options);
}

/** Synchronous version of `readTextFile`, for the command line. */
export function readTextFileSync(path: string | URL, options?: TextOptions): string {
  return decodeText(readFileSync(path), String(path), options);
}

/**
 * Reads a file of certificates or keys. Only its ASCII content matters, so notes in any code page are tolerated.
 * @throws the file system's error if the file cannot be read
 */
export async function readPem(path: string): Promise<string> {
  return decodeLeniently(await readFile(path));
}

/** Synchronous version of `readPem`, for the command line. */
export function readPemSync(path: string): string {
  return decodeLeniently(readFileSync(path));
}

/** @throws TextInvalid */
export function decodeText(bytes: Buffer, file: string, { isToml = false }: TextOptions = {}): string {
  const encoding = encodingOf(bytes);
  if (encoding === "utf-8" && !isUtf8(bytes)) requireUtf8Lines(bytes, file, isToml);
  let text: string;
  try {
    // What is still invalid in UTF-8 is part of a comment.
    text = new TextDecoder(encoding, { fatal: encoding !== "utf-8" }).decode(bytes);
  } catch {
    throw new TextInvalid(`${file}: it begins like UTF-16 but is not valid UTF-16: save it as UTF-8`);
  }
  const nul = text.indexOf("\0");
  if (nul < 0) return text;
  const line = text.slice(0, nul).split("\n").length;
  throw new TextInvalid(
    `${file}, line ${line}: it has a NUL character, so it is not a text file: save it as UTF-8`,
  );
}

/** Encodes `text` in the encoding of `bytes`, so that it can be appended to that file. */
export function encodeAs(text: string, bytes: Buffer): Buffer {
  const encoding = encodingOf(bytes);
  if (encoding === "utf-8") return Buffer.from(text);
  const encoded = Buffer.from(text, "utf16le");
  return encoding === "utf-16be" ? encoded.swap16() : encoded;
}

/** Invalid bytes become U+FFFD. `stream` drops an incomplete last character, which would spoil the last line of a certificate. */
function decodeLeniently(bytes: Buffer): string {
  return new TextDecoder(encodingOf(bytes)).decode(bytes, { stream: true });
}

function encodingOf([first, second]: Buffer): Encoding {
  if (first === 0xff && second === 0xfe) return "utf-16le";
  return first === 0xfe && second === 0xff ? "utf-16be" : "utf-8";
}

function requireUtf8Lines(bytes: Buffer, file: string, isToml: boolean): void {
  let start = 0;
  for (let number = 1; start < bytes.length; number += 1) {
    const feed = bytes.indexOf(LINE_FEED, start);
    const end = feed < 0 ? bytes.length : feed;
    const line = bytes.subarray(start, end);
    start = end + 1;
    if (isUtf8(line)) continue;
    const replaced = Buffer.from(line.toString());
    const at = line.findIndex((byte, position) => byte !== replaced[position]);
    if (isToml && TOML_COMMENT.test(line.toString("latin1", 0, at))) continue;
    throw new TextInvalid(
      `${file}, line ${number}: the byte 0x${line[at]?.toString(16).toUpperCase()} is not valid UTF-8 (the file may have been saved in a Windows code page): save the file as UTF-8`,
    );
  }
}
