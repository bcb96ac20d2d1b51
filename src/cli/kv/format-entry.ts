// Formats keys and values as lines of text and as JSON.

import type { KeyedEntry, KvEntry } from "../../store/client/kv.js";
import { printableLine } from "../printable.js";

/** Decodes a value as UTF-8. Returns undefined if it is not valid UTF-8. */
export function textOf(value: Uint8Array): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(value);
  } catch {
    return undefined;
  }
}

/** Formats a value on one line, as escaped text or as hexadecimal. */
export function valueLine(value: Uint8Array): string {
  const text = textOf(value);
  return text === undefined ? `0x${Buffer.from(value).toString("hex")}` : textLine(text);
}

/** Quotes the text as JSON if it contains control characters, which could break the line or control the terminal. */
export function textLine(text: string): string {
  return text.includes("\t") || printableLine(text) !== text ? printableLine(JSON.stringify(text)) : text;
}

export function entryLine({ key, value }: Pick<KeyedEntry, "key" | "value">, keysOnly = false): string {
  return keysOnly ? textLine(key) : `${textLine(key)}\t${valueLine(value)}`;
}

/** Converts an entry to JSON. `value` is base64, and `text` is present if the value is valid UTF-8. */
export function entryToJson(key: string, entry: KvEntry, keysOnly = false): object {
  const { value, createRevision, modRevision, version, leaseId } = entry;
  const revisions = { createRevision, modRevision, version, leaseId };
  if (keysOnly) return { key, ...revisions };
  return { key, value: Buffer.from(value).toString("base64"), text: textOf(value), ...revisions };
}
