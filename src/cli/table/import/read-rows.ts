// Reads the rows of an import file: lines of `table export`, or ordinary JSON objects with key fields.

import { encodeKey, isKeyPart } from "../../../machine/tables/table-keys.js";
import { fromJson, isRounded, toJsonText } from "../../../protocol/values/json-text.js";
import { messageOf } from "../../../util/thrown.js";
import { BadInput, excerpt, type Place, placeText } from "./bad-input.js";
import { CopyDetector, type Escapes, withoutCopyEscapes } from "./copy-escapes.js";
import { decodeText } from "./decode-text.js";
import { keepsDigits, type ParsedRow, parseRow } from "./exact-json.js";
import { type RowText, splitRows } from "./split-rows.js";

export interface ReadOptions {
  /** The fields of ordinary objects that form the key. Undefined for the format of `table export`. */
  readonly keyFields: readonly string[] | undefined;
  /** Undefined stops at a row that depends on it. */
  readonly escapes: Escapes | undefined;
  readonly warn: (text: string) => void;
}

/** The key and the value are JSON texts, with tags. */
export interface ImportedRow {
  readonly key: string;
  readonly value: string;
  readonly place: Place;
}

type Fields = ParsedRow["fields"];

/** @throws BadInput with a place, after it has yielded all rows in front of it */
export async function* readRows(
  chunks: AsyncIterable<Uint8Array>,
  options: ReadOptions,
): AsyncGenerator<ImportedRow> {
  const texts = decodeText(chunks);
  const reader = new RowReader(options);
  for await (const rows of splitRows(options.escapes === "copy" ? withoutCopyEscapes(texts) : texts))
    for (const row of rows) yield reader.read(row);
}

class RowReader {
  readonly #copyDetector: CopyDetector | undefined;
  #hasWarned = false;

  constructor(private readonly options: ReadOptions) {
    // An export must be read back without a question.
    const mayBeCopy = options.escapes === undefined && options.keyFields !== undefined;
    this.#copyDetector = mayBeCopy ? new CopyDetector() : undefined;
  }

  read({ text, place }: RowText): ImportedRow {
    const { keyFields } = this.options;
    try {
      const { fields, longNumbers } = parseRow(text);
      this.#copyDetector?.check(text);
      const [key, value] = keyFields === undefined ? exportedRow(fields) : [keyOf(fields, keyFields), fields];
      for (const literal of longNumbers) this.#checkNumber(literal, place);
      encodeKey(key);
      return { key: toJsonText(key), value: toJsonText(value), place };
    } catch (error) {
      throw new BadInput(messageOf(error), place);
    }
  }

  #checkNumber(literal: string, place: Place): void {
    const number = Number(literal);
    if (keepsDigits(literal) && !isRounded(literal)) return;
    if (Math.abs(number) > Number.MAX_SAFE_INTEGER) {
      const advice =
        this.options.keyFields === undefined
          ? 'write it as {"$":"bigint","v":"DIGITS"}'
          : "write it as a string, as with `id::text` in SQL";
      throw new BadInput(`JavaScript would round the number ${excerpt(literal)}: ${advice}`);
    }
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.options.warn(
      `${placeText(place)}: ${excerpt(literal)} is stored as ${number}, and later fractions may be rounded too. To keep all digits, write them as strings`,
    );
  }
}

function exportedRow(fields: Fields): readonly [key: unknown, value: unknown] {
  const { key, value } = fields;
  if (key !== undefined && value !== undefined && Object.keys(fields).length === 2)
    return [fromJson(key), fromJson(value)];
  throw new BadInput(
    `a row of \`table export\` has only the fields "key" and "value", but this one has ${namesOf(fields)}: for other JSON, name the field of the key with --key`,
  );
}

function keyOf(fields: Fields, names: readonly string[]): unknown {
  const parts = names.map((name) => {
    if (!Object.hasOwn(fields, name))
      throw new BadInput(
        `the row lacks the key field ${JSON.stringify(name)}: it has ${namesOf(fields)}${wrapperAdvice(fields)}`,
      );
    const part = fields[name];
    if (isKeyPart(part) || (names.length === 1 && Array.isArray(part))) return part;
    throw new BadInput(
      `the key field ${JSON.stringify(name)} must be a valid string or a number, but is ${excerpt(toJsonText(part))}`,
    );
  });
  return parts.length === 1 ? parts[0] : parts;
}

/** Many APIs return their rows as in `{"data":[…]}`. */
function wrapperAdvice(fields: Fields): string {
  const name = Object.keys(fields).find((field) => Array.isArray(fields[field]) && /^\w{1,40}$/.test(field));
  return name === undefined
    ? ""
    : `. If the rows are in "${name}", extract them, as in \`jq -c '.${name}[]'\``;
}

function namesOf(fields: Fields): string {
  return (
    excerpt(
      Object.keys(fields)
        .map((name) => JSON.stringify(name))
        .join(", "),
    ) || "no fields"
  );
}
