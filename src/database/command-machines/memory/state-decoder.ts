// Does what `decodeValue` does, for a text that arrives in pieces which may end anywhere. Only the containers that span pieces are
// opened and closed here. The members between their brackets go to `parseJson`, which is faster and builds smaller objects.

import { endOfString, parseJson } from "../../../util/json.js";
import type { Work } from "../../../util/work.js";
import { contentsOf, fill, kindOf } from "../../protocol/values/object-kinds.js";
import { ValueDecoder } from "../../protocol/values/value-decoder.js";
import { PIECE_CHARS } from "./state-encoder.js";

const QUOTE = 0x22;
const DOLLAR = 0x24;
const COMMA = 0x2c;
const OPEN_LIST = 0x5b;
const CLOSE_LIST = 0x5d;
const OPEN_FIELDS = 0x7b;
const CLOSE_FIELDS = 0x7d;

const TAG = '{"$":';
const OPENING = /\{"\$":"[a-z]+","v":\[|[[{]/y;
/** No opening is longer. */
const LOOKAHEAD_CHARS = 20;

interface OpenContainer {
  readonly object: object;
  readonly end: "" | "]" | "}" | "]}";
  /** Holds a key whose value has not arrived yet. */
  unpaired: unknown[];
}

export class StateDecoder {
  readonly #values: ValueDecoder;
  readonly #roots: unknown[] = [];
  readonly #open: OpenContainer[] = [{ object: this.#roots, end: "", unpaired: [] }];
  #text = "";
  /** A long string is not searched for its end after every piece. */
  #neededChars = 0;

  /** @param onShared is called for each further reference to an object */
  constructor(onShared: (object: object) => void) {
    this.#values = new ValueDecoder(onShared);
  }

  /** @throws SyntaxError or TypeError if `encodeValue` did not produce the text */
  *add(piece: string): Work<void> {
    this.#text += piece;
    if (this.#text.length < this.#neededChars) return;
    while (this.#advance(this.#text.length - LOOKAHEAD_CHARS)) yield;
    this.#neededChars = 2 * this.#text.length;
  }

  /** Returns the value. */
  *end(): Work<unknown> {
    while (this.#advance(this.#text.length)) yield;
    this.#addMembers(this.#text);
    if (this.#open.length !== 1 || this.#roots.length !== 1) throw malformed();
    return this.#roots[0];
  }

  /** Decodes about one piece. Returns false if more text is needed. */
  #advance(limit: number): boolean {
    const text = this.#text;
    const { brackets, end } = scan(text, limit);
    let at = 0;
    for (const bracket of brackets) {
      // This is the second bracket of a tagged container.
      if (bracket < at) continue;
      const members = text.slice(at, bracket);
      const opening = openingAt(text, bracket);
      const token = opening === undefined ? this.#leave(members) : this.#enter(members, opening);
      if (token === "" || !text.startsWith(token, bracket)) throw malformed();
      at = bracket + token.length;
    }
    this.#addMembers(text.slice(at, end));
    this.#text = text.slice(end);
    return end > 0;
  }

  /** Adds an empty container after the members. Returns its opening. */
  #enter(members: string, opening: string): string {
    const end = opening === "[" ? "]" : opening === "{" ? "}" : "]}";
    this.#addMembers(members + opening + end);
    this.#open.push({ object: this.#values.latest as object, end, unpaired: [] });
    return opening;
  }

  /** Adds the last members of a container. Returns the brackets that must follow them. */
  #leave(members: string): string {
    this.#addMembers(members);
    return this.#open.pop()?.end ?? "";
  }

  #addMembers(text: string): void {
    const members = text.slice(text.startsWith(",") ? 1 : 0, text.endsWith(",") ? -1 : undefined);
    if (members === "") return;
    const open = this.#open.at(-1) as OpenContainer;
    const parsed =
      open.end === "}"
        ? contentsOf(parseJson(`{${members}}`) as object, "object")
        : (parseJson(`[${members}]`) as unknown[]);
    const contents = open.unpaired;
    for (const json of parsed) contents.push(this.#values.decode(json));
    const kind = kindOf(open.object);
    const hasKeys = kind === "object" || kind === "map";
    open.unpaired = hasKeys && contents.length % 2 === 1 ? [contents.pop()] : [];
    fill(open.object, kind, contents);
  }
}

/** Finds a place to stop, behind a comma or a bracket, and the positions of the brackets that have no partner before that place. */
function scan(text: string, limit: number): { readonly brackets: number[]; readonly end: number } {
  const closing: number[] = [];
  const opening: number[] = [];
  let end = 0;
  let at = 0;
  while (at !== -1 && at < limit && end < 2 * PIECE_CHARS) {
    const code = text.charCodeAt(at);
    if (code === QUOTE) at = endOfString(text, at);
    else if (code === OPEN_FIELDS && text.charCodeAt(at + 2) === DOLLAR && text.startsWith(TAG, at)) {
      const { length } = openingAt(text, at) as string;
      if (length === 1) at = indexAfter(text, "}", at);
      else {
        opening.push(at, at + length - 1);
        at += length;
        end = at;
      }
    } else if (code === CLOSE_LIST || code === CLOSE_FIELDS) {
      // The two brackets that end a tagged container stay together.
      end = at + (code === CLOSE_LIST && text.charCodeAt(at + 1) === CLOSE_FIELDS ? 2 : 1);
      for (; at < end; at += 1) if (opening.pop() === undefined) closing.push(at);
    } else {
      const isOpening = code === OPEN_LIST || code === OPEN_FIELDS;
      if (isOpening) opening.push(at);
      at += 1;
      if (isOpening || code === COMMA) end = at;
    }
  }
  return { brackets: closing.concat(opening), end };
}

function openingAt(text: string, at: number): string | undefined {
  OPENING.lastIndex = at;
  return OPENING.exec(text)?.[0];
}

function indexAfter(text: string, character: string, from: number): number {
  const at = text.indexOf(character, from);
  return at === -1 ? -1 : at + 1;
}

function malformed(): SyntaxError {
  return new SyntaxError("the stored state is not one complete value");
}
