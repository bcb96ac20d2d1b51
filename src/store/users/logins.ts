// Login tokens. A token holds a user name and an expiry time, signed by the current leader, whose private key exists only in its
// memory. The public key is replicated, so any node can verify a token, even after a restart, but a reader of a log or backup
// cannot forge one.

import { createPublicKey, generateKeyPairSync, type KeyObject, sign, verify } from "node:crypto";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  type KvAuth as AuthState,
  type KvLogin,
  KvLoginKeySchema,
  KvLoginSchema,
  type KvUser,
} from "../../gen/records/store_pb.js";

/** The lifetime of a token. Clients log in again automatically when it expires. */
const LOGIN_MS = 12 * 60 * 60 * 1_000;
/** The lifetime of a key. A key must outlive the tokens that it signs, so a leader needs a new one twice a day. */
const KEY_MS = 2 * LOGIN_MS;
const MAX_CACHED = 10_000;
const NEVER = { endsAtMs: 0n };

/** The key pair with which a leader signs login tokens. */
export class LoginKey {
  readonly #private: KeyObject;
  /** The public part, which is replicated to all nodes. */
  readonly record;

  constructor(nowMs: number) {
    const { privateKey, publicKey } = generateKeyPairSync("ed25519");
    this.#private = privateKey;
    this.record = create(KvLoginKeySchema, {
      publicKey: publicKey.export({ format: "der", type: "spki" }),
      // With a time here, a leader whose clock is ahead would end the keys of all others. Their number is limited anyway.
      beginsAtMs: 0n,
      endsAtMs: BigInt(nowMs + KEY_MS),
    });
  }

  /** Returns true if the key is in the replicated state, and stays valid for the lifetime of a token that is issued now. */
  serves({ loginKeys }: AuthState, nowMs: number): boolean {
    const { endsAtMs } = loginKeys.find(({ publicKey }) => isSame(publicKey, this.record.publicKey)) ?? NEVER;
    return endsAtMs >= BigInt(nowMs + LOGIN_MS);
  }

  sign({ name, since }: KvUser, nowMs: number): string {
    const { publicKey } = this.record;
    const endsAtMs = BigInt(nowMs + LOGIN_MS);
    const login = toBinary(KvLoginSchema, create(KvLoginSchema, { user: name, since, endsAtMs, publicKey }));
    return [login, sign(null, login, this.#private)]
      .map((part) => Buffer.from(part).toString("base64url"))
      .join(".");
  }
}

/** Verifies login tokens and caches the results. */
export class Logins {
  readonly #verified = new Map<string, KvLogin>();

  /**
   * Returns the user of a token. Returns undefined if the token is invalid or expired, or the user has been deleted or given a
   * new password since.
   */
  userOf(token: string, { users, loginKeys }: AuthState, nowMs: number): KvUser | undefined {
    const login = this.#verified.get(token) ?? this.#verify(token, loginKeys);
    if (login === undefined || login.endsAtMs <= BigInt(nowMs)) return undefined;
    if (!loginKeys.some(({ publicKey }) => isSame(publicKey, login.publicKey))) return undefined;
    return users.find(({ name, since }) => name === login.user && since === login.since);
  }

  /** Returns true if the token may depend on a user or login key that this node has not applied yet. */
  mayBeNewUser(token: string, { revision, loginKeys }: AuthState, nowMs: number): boolean {
    const login = this.#verified.get(token) ?? readLogin(partsOf(token).body);
    if (login === undefined || login.endsAtMs <= BigInt(nowMs)) return false;
    return login.since > revision || !loginKeys.some(({ publicKey }) => isSame(publicKey, login.publicKey));
  }

  #verify(token: string, keys: AuthState["loginKeys"]): KvLogin | undefined {
    const { body: bytes, signature } = partsOf(token);
    const login = readLogin(bytes);
    const key = login && keys.find(({ publicKey }) => isSame(publicKey, login.publicKey));
    if (login === undefined || key === undefined) return undefined;
    const known = createPublicKey({ key: Buffer.from(key.publicKey), format: "der", type: "spki" });
    if (!verify(null, bytes, known, signature)) return undefined;
    if (this.#verified.size >= MAX_CACHED) this.#verified.clear();
    this.#verified.set(token, login);
    return login;
  }
}

/** Splits a login token. Both parts are empty for a token of another kind. */
function partsOf(token: string): { readonly body: Buffer; readonly signature: Buffer } {
  const [body = "", signature = ""] = token.includes(".") ? token.split(".") : [];
  return { body: Buffer.from(body, "base64url"), signature: Buffer.from(signature, "base64url") };
}

function readLogin(bytes: Uint8Array): KvLogin | undefined {
  if (bytes.length === 0) return undefined;
  try {
    return fromBinary(KvLoginSchema, bytes);
  } catch {
    return undefined;
  }
}

function isSame(one: Uint8Array, other: Uint8Array): boolean {
  return Buffer.compare(one, other) === 0;
}
