// Formats a value as text, JSON or a hex dump.

import { count } from "../parts/format.js";
import { visible, visibleLines } from "./key-names.js";

export type ValueForm = "text" | "json" | "bytes";

const BYTES_PER_LINE = 16;
const PREVIEW_CHARACTERS = 120;
const MAX_CHARACTER_BYTES = 4;
const CONTROLS = /(?![\t\n\r])\p{Cc}/u;

/** Decodes a value as UTF-8. Returns undefined if it is not text. */
export function textOf(value: Uint8Array): string | undefined {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(value);
    return CONTROLS.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/** Returns the beginning of a value on one line. */
export function preview(value: Uint8Array): string {
  const part = truncated(value, PREVIEW_CHARACTERS * MAX_CHARACTER_BYTES);
  const text = textOf(part);
  if (text === undefined) return `${count(value.length)} bytes of binary data`;
  const first = [...text].slice(0, PREVIEW_CHARACTERS).join("");
  const isCut = first.length < text.length || part.length < value.length;
  return isCut ? `${visible(first)} …` : visible(first);
}

/** Truncates a value at a character boundary, so that the rest still decodes as text. */
export function truncated(value: Uint8Array, maxBytes: number): Uint8Array {
  let end = maxBytes;
  for (let back = 1; back < MAX_CHARACTER_BYTES && isContinuation(value[end]); back += 1) end -= 1;
  return value.subarray(0, end);
}

function isContinuation(byte = 0): boolean {
  return (byte & 0xc0) === 0x80;
}

export interface EditableText {
  readonly text: string;
  readonly lineEnd: "\n" | "\r\n";
}

/**
 * Converts a value for a text field, where every line ends with `\n`. Returns undefined if saving would change parts that the
 * user did not edit.
 */
export function editableOf(value: Uint8Array): EditableText | undefined {
  const whole = textOf(value);
  const lineEnd = whole?.includes("\r\n") ? "\r\n" : "\n";
  const text = whole?.replaceAll(lineEnd, "\n");
  if (text === undefined || text.includes("\r") || withLineEnds({ text, lineEnd }) !== whole)
    return undefined;
  return { text, lineEnd };
}

export function withLineEnds({ text, lineEnd }: EditableText): string {
  return text.replaceAll("\n", lineEnd);
}

const JSON_PARTS = /"(?:[^"\\]+|\\.)*"|[[\]{},:]|[^\s"[\]{},:]+/g;
/** Deeper nesting is unreadable, and would be mostly indentation. */
const MAX_LEVELS = 50;

/**
 * Indents a JSON object or array. Returns undefined for any other text, or if the nesting is too deep. Tokens are copied as
 * written, because parsing would round long numbers and drop duplicate names.
 */
export function jsonOf(text: string): string | undefined {
  try {
    const parsed: unknown = JSON.parse(text);
    if (typeof parsed !== "object" || parsed === null) return undefined;
  } catch {
    return undefined;
  }
  let written = "";
  let level = 0;
  let before = "";
  const newLine = () => `\n${"  ".repeat(level)}`;
  for (const [part] of text.matchAll(JSON_PARTS)) {
    const isEnd = part === "}" || part === "]";
    const follows = before === "{" || before === "[";
    if (follows && !isEnd) level += 1;
    if (isEnd && !follows) level -= 1;
    if (level > MAX_LEVELS) return undefined;
    if (follows !== isEnd || before === ",") written += newLine();
    written += part === ":" ? ": " : part;
    before = part;
  }
  return written;
}

/** Returns the forms that suit a value, best first. */
export function formsOf(value: Uint8Array): readonly ValueForm[] {
  const text = textOf(value);
  if (text === undefined) return ["bytes"];
  return jsonOf(text) === undefined ? ["text", "bytes"] : ["json", "text", "bytes"];
}

export function shown(value: Uint8Array, form: ValueForm): string {
  const text = form === "bytes" ? undefined : textOf(value);
  if (text === undefined) return hexOf(value);
  return visibleLines(form === "json" ? (jsonOf(text) ?? text) : text);
}

/** Formats bytes like `hexdump -C`. */
function hexOf(value: Uint8Array): string {
  const lines: string[] = [];
  for (let at = 0; at < value.length; at += BYTES_PER_LINE) {
    const line = [...value.subarray(at, at + BYTES_PER_LINE)];
    const hex = line.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = line.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex.padEnd(BYTES_PER_LINE * 3 - 1)}  ${text}`);
  }
  return lines.join("\n");
}
