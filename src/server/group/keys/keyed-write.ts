// Turns the idempotency key and the fingerprint of a write into the tag of its entry.

import {
  CALL_KEYS,
  CALL_ORIGIN,
  type CallKeys,
  type CallOrigin,
  type OptionsWithKeys,
} from "../../../protocol/keys/call-keys.js";
import { isKeyOfOneCall } from "../../../protocol/retry-safety.js";
import { bytesOf, type LocalClient } from "../../../raft/routing/local-client.js";
import { factsOf } from "../../../raft/runtime/error-facts.js";
import { invalid } from "../../../raft/runtime/errors.js";
import { checkKey, uncertain } from "../../../raft/runtime/receipts/key-rules.js";
import { digestOf, tagOf } from "../../../raft/runtime/receipts/tag.js";
import type { ProposeResult } from "../../../raft/runtime/requests/proposals.js";
import { isBytes } from "../../../util/bytes.js";
import type { WriteOptions } from "../../embedded-node.js";
import type { OlderMembers } from "./older-members.js";

export interface KeyedWriteParts {
  readonly client: Pick<LocalClient, "write">;
  /** Whether the group takes idempotency keys. */
  readonly takesKeys: boolean;
  /** Default: no caller has a name. */
  readonly callerName?: (origin: CallOrigin) => string;
  /** Default: there are none. */
  readonly olderMembers?: Pick<OlderMembers, "exist" | "survey" | "pendingSurvey">;
}

type Options = WriteOptions & OptionsWithKeys;

/** Sends the command with this key, and with the digest of what a retry must repeat. */
type Send = (key: string, request: string) => Promise<ProposeResult>;

const NO_KEYS =
  "write takes no idempotencyKey for a typed machine or the store: pass it to one of replica.commands, or pass only signal and deadlineMs";

const SHARED_FINGERPRINT =
  "two commands of one call have the same fingerprint, so a retry could take one for the other: let each fingerprint identify its " +
  "command, or omit it and take the time from the now of apply. To repeat a write that has failed, pass the same bytes";

/** Returns a client whose writes do not overtake one that waits for the versions of the members. */
export function inOrder({ client, olderMembers }: KeyedWriteParts): KeyedWriteParts["client"] {
  return {
    write(command, options, tag) {
      const survey = olderMembers?.pendingSurvey;
      if (survey === undefined) return client.write(command, options, tag);
      const bytes = Buffer.from(bytesOf(command));
      return survey.then(() => client.write(bytes, options, tag));
    },
  };
}

export function writeWithKey(
  parts: KeyedWriteParts,
  command: Uint8Array | string,
  options: Options,
): Promise<ProposeResult> {
  const { client, takesKeys } = parts;
  const key = checkKey(options.idempotencyKey);
  const ofCall = options[CALL_KEYS]?.clientKey === key ? options[CALL_KEYS] : undefined;
  // A transport adds a key to every call, even to one that it never repeats. Nobody else knows that key.
  if (ofCall?.isNeverRetried === true && isKeyOfOneCall(key)) return client.write(command, options);
  if (!takesKeys) throw invalid(NO_KEYS);
  const fingerprint = fingerprintOf(options);
  const origin = fingerprint === undefined ? undefined : options[CALL_ORIGIN];
  // A write with an origin may be sent in a later turn, when its caller may have reused the buffer.
  const bytes = origin === undefined ? bytesOf(command) : Buffer.from(bytesOf(command));
  const request = digestOf(fingerprint ?? bytes);
  if (fingerprint !== undefined) requireOwnFingerprint(ofCall, request, bytes);
  const plain: Send = (own, digest) => client.write(bytes, options, tagOf(own, digest, isKeyOfOneCall(own)));
  const send = origin === undefined ? plain : withOrigin(plain, origin, parts);
  return ofCall === undefined ? send(key, request) : ofCall.use(request, (own) => send(own, request));
}

function fingerprintOf({ fingerprint }: WriteOptions): Uint8Array | string | undefined {
  if (fingerprint === undefined || typeof fingerprint === "string" || isBytes(fingerprint))
    return fingerprint;
  throw invalid("fingerprint must be a Uint8Array or a string: encode other values first");
}

function requireOwnFingerprint(keys: CallKeys | undefined, request: string, command: Uint8Array): void {
  if (keys?.claim(request, digestOf(command)) === false) throw uncertain(invalid(SHARED_FINGERPRINT));
}

/**
 * Makes the method and the caller part of the fingerprint. A command says what is done and for whom, but a request may say neither.
 *
 * Version 0.15.0 compares the bare fingerprint, so that form is written while it runs on a member. A retry may meet a receipt in
 * either form, and therefore tries both. The key is the same in both, so it is never applied twice.
 */
function withOrigin(send: Send, origin: CallOrigin, { callerName, olderMembers }: KeyedWriteParts): Send {
  const { method } = origin;
  const scope = JSON.stringify([method?.parent.typeName, method?.name, callerName?.(origin) ?? ""]);
  return async (key, bare) => {
    const scoped = digestOf(bare + scope);
    const survey = olderMembers?.survey();
    if (survey !== undefined) await survey;
    const [first, second] = olderMembers?.exist() === true ? [bare, scoped] : [scoped, bare];
    try {
      return await send(key, first);
    } catch (error) {
      if (factsOf(error)?.condition !== "keyWasReused") throw error;
      return await send(key, second);
    }
  };
}
