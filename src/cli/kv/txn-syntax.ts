// Parses the conditions and steps of a transaction from the command line.

import { InvalidArgumentError } from "commander";
import type { TxnCompare, TxnStep } from "../../store/client/kv.js";

const RELATIONS = { "=": "equal", "!=": "notEqual", "<": "less", ">": "greater" } as const;
const COMPARE_EXAMPLES =
  '"KEY exists", "KEY missing", "KEY value = TEXT", "KEY mod = 7", "KEY version > 2" or "KEY created < 9"';
const STEP_EXAMPLES = '"put KEY VALUE", "delete KEY", "delete-prefix PREFIX", "get KEY" or "range PREFIX"';
const QUOTING = "Put a key or a value with spaces in quotes";
/** Matches a JSON string, single-quoted text, or a word without spaces. */
const WORD = String.raw`"(?:[^"\\]|\\.)*"|'[^']*'|[^\s"']\S*`;
const PRESENCE = new RegExp(`^(${WORD}) (exists|missing)$`);
const RELATION = new RegExp(`^(${WORD}) (value|mod|version|created) (=|!=|<|>) ([\\s\\S]*)$`);
const PUT = new RegExp(`^put (${WORD}) ([\\s\\S]*)$`);
const ON_KEYS = new RegExp(`^(delete|delete-prefix|get|range) (${WORD})$`);
const ONE_WORD = new RegExp(`^(?:${WORD})$`);

/**
 * Parses a condition, such as `stock value = full`.
 * @throws InvalidArgumentError
 */
export function parseCompare(text: string): TxnCompare {
  const [, present = "", presence] = PRESENCE.exec(text) ?? [];
  if (presence !== undefined) return { key: unquoted(present), exists: presence === "exists" };
  const [, name = "", target, sign, operand = ""] = RELATION.exec(text) ?? [];
  const relation = isRelationSign(sign) ? RELATIONS[sign] : undefined;
  const key = unquoted(name);
  if (target === "value" && relation !== undefined) return { key, relation, value: valueText(operand) };
  if (target !== undefined && relation !== undefined && /^\d{1,19}$/.test(operand)) {
    const number = BigInt(operand);
    if (target === "mod") return { key, relation, modRevision: number };
    return target === "version"
      ? { key, relation, version: number }
      : { key, relation, createRevision: number };
  }
  throw new InvalidArgumentError(`Write ${COMPARE_EXAMPLES}. ${QUOTING}.`);
}

/**
 * Parses a step, such as `put stock full`.
 * @throws InvalidArgumentError
 */
export function parseStep(text: string): TxnStep {
  const [, key = "", value = ""] = PUT.exec(text) ?? [];
  if (key !== "") return { kind: "set", key: unquoted(key), value: valueText(value) };
  const [, verb, word = ""] = ON_KEYS.exec(text) ?? [];
  const operand = unquoted(word);
  if (verb === "delete" || verb === "get") return { kind: verb, key: operand };
  if (verb === "delete-prefix") return { kind: "deleteRange", keys: { prefix: operand } };
  if (verb === "range") return { kind: "range", keys: { prefix: operand } };
  throw new InvalidArgumentError(`Write ${STEP_EXAMPLES}. ${QUOTING}.`);
}

/** Removes the quotes if they enclose the whole text. Otherwise returns the text unchanged. */
function valueText(text: string): string {
  return ONE_WORD.test(text) ? unquoted(text) : text;
}

/** @throws InvalidArgumentError if a double-quoted word is not a valid JSON string */
function unquoted(word: string): string {
  if (word.startsWith("'")) return word.slice(1, -1);
  if (!word.startsWith('"')) return word;
  try {
    return String(JSON.parse(word));
  } catch {
    throw new InvalidArgumentError(
      `${word} is not a valid quoted string: write " and \\ in it as \\" and \\\\.`,
    );
  }
}

function isRelationSign(sign: string | undefined): sign is keyof typeof RELATIONS {
  return sign !== undefined && sign in RELATIONS;
}
