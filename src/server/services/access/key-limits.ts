// Checks tokens that are read-only or limited to some keys. The store reports which keys a request uses.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import { DatabaseService } from "../../../gen/raftnode/database_pb.js";
import { hasSideEffects } from "../../../protocol/retry-safety.js";
import type { TokenEntry } from "./access-tokens.js";

/** A set of keys that a request reads or writes. */
export interface KeyUse {
  readonly isWrite: boolean;
  /** Whether all these keys have the prefix. */
  isWithin(prefix: string): boolean;
  /** Whether each of these keys has one of the prefixes. If absent, all keys must have the same one. */
  isWithinAny?(prefixes: readonly string[]): boolean;
}

/** Returns the keys that a request uses, or undefined if it is not a request to the store. */
export type KeyUses = (method: DescMethod, request: Message) => readonly KeyUse[] | undefined;

/** Limits a caller's access to the store. */
export interface CallLimits {
  /** An approximation for user interfaces: the prefixes of the accessible keys. Undefined means all keys. */
  readonly prefixes?: readonly string[] | undefined;
  readonly readOnly?: boolean | undefined;
  /** Equal limits have equal texts. */
  readonly text: string;
  /** Returns the reason why a request is refused, or undefined if it is allowed. */
  refusal(method: DescMethod, request: Message): string | undefined;
}

/** Returns undefined if the token has no limits. */
export function tokenLimits(entry: TokenEntry, keyUses: KeyUses | undefined): CallLimits | undefined {
  const { prefixes, readOnly = false } = entry;
  if (prefixes === undefined && !readOnly) return undefined;
  return {
    prefixes,
    readOnly,
    get text() {
      return JSON.stringify([prefixes, readOnly]);
    },
    refusal: (method, request) => refusalOf(entry, databaseUses(entry, method) ?? keyUses?.(method, request)),
  };
}

/** A database has no keys that prefixes could select, but a token may be limited to reading it. */
function databaseUses({ prefixes }: TokenEntry, method: DescMethod): readonly KeyUse[] | undefined {
  if (method.parent !== DatabaseService || prefixes !== undefined) return undefined;
  return [{ isWrite: hasSideEffects(method), isWithin: () => false }];
}

function refusalOf(
  { name, prefixes, readOnly }: TokenEntry,
  uses: readonly KeyUse[] | undefined,
): string | undefined {
  if (uses === undefined) {
    return `token ${name} is limited to some keys, or to reading, and this call does not support such tokens: use another one`;
  }
  if (readOnly === true && uses.some(({ isWrite }) => isWrite)) {
    return `token ${name} may only read: use another token, or remove read_only from this one in the token file`;
  }
  if (prefixes === undefined) return undefined;
  if (uses.every((use) => use.isWithinAny?.(prefixes) ?? prefixes.some((prefix) => use.isWithin(prefix))))
    return undefined;
  const list = prefixes.map((prefix) => JSON.stringify(prefix)).join(", ");
  return `token ${name} gives access only to keys that begin with ${list}, and the call uses other keys: use another token`;
}
