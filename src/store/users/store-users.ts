// Connects the store's users to the node's access control: finds the user of a login token, and the requests that its roles
// allow.

import type { DescMethod, Message } from "@bufbuild/protobuf";
import { isMessage } from "@bufbuild/protobuf";
import { AuthRoleGetRequestSchema, AuthUserGetRequestSchema } from "../../gen/etcd/rpc_pb.js";
import type { KvAuth as AuthState, KvUser } from "../../gen/records/store_pb.js";
import type { StoreUser, StoreUsers } from "../../server/services/access/authenticator.js";
import type { Cancel } from "../../util/clock.js";
import { permissionsOf } from "../kv/commands/permissions.js";
import type { KeySpan } from "../kv/kv-key-range.js";
import { kvKeyUses, type SpanUse } from "../kv/kv-key-uses.js";
import { type KvAuth, ROOT } from "../kv/metadata/auth.js";
import type { KvLeases } from "../kv/metadata/kv-leases.js";
import { Logins } from "./logins.js";

export interface StoreUsersOptions {
  readonly auth: Pick<KvAuth, "state" | "onChange">;
  readonly leases: Pick<KvLeases, "get">;
  /** Returns the Unix time in milliseconds. */
  readonly now?: (() => number) | undefined;
}

type Span = Pick<KeySpan, "start" | "end">;

const FIRST_KEY = Buffer.alloc(1);
const EVERY_KEY: Span = { start: FIRST_KEY, end: undefined };

export function storeUsers({ auth, leases, now = () => Date.now() }: StoreUsersOptions): StoreUsers {
  const logins = new Logins();
  const usesOf = kvKeyUses(leases);
  let known = new Map<KvUser, StoreUser>();
  auth.onChange(() => {
    known = new Map();
  });
  const cached = (user: KvUser | undefined): StoreUser | undefined => {
    if (user === undefined) return undefined;
    const found = known.get(user) ?? storeUser(user, auth.state, usesOf);
    known.set(user, found);
    return found;
  };
  return {
    get revision() {
      return auth.state.enabled ? auth.state.revision : undefined;
    },
    find: (token, before) => {
      const { users } = auth.state;
      const same = before && users.find(({ name, since }) => name === before.name && since === before.since);
      return cached(logins.userOf(token, auth.state, now()) ?? same);
    },
    findByName: (name) => cached(auth.state.users.find((user) => user.name === name)),
    mayBeNewUser: (token) => logins.mayBeNewUser(token, auth.state, now()),
    onChange: (listener): Cancel => auth.onChange(listener),
  };
}

function storeUser(
  user: KvUser,
  state: AuthState,
  usesOf: (method: DescMethod, request: Message) => readonly SpanUse[] | undefined,
): StoreUser {
  const { name, since } = user;
  if (user.roles.includes(ROOT)) return { name, since, limits: undefined };
  const { granted: permissions, readable, writable } = permissionsOf(user, state);
  const openToReads = merged(readable);
  const openToWrites = merged(writable);
  const isOpen = ({ span, leasedKeys, isWrite }: SpanUse) => {
    const spans = isWrite ? openToWrites : openToReads;
    if (leasedKeys !== undefined) return leasedKeys.areWithin(spans);
    return span === undefined ? spans.length > 0 : spans.some((open) => contains(open, span));
  };
  const isOwn = (request: Message) =>
    (isMessage(request, AuthUserGetRequestSchema) && request.name === name) ||
    (isMessage(request, AuthRoleGetRequestSchema) && user.roles.includes(request.role));
  const prefixes = readable.flatMap(({ key, prefix = key }) => (prefix === undefined ? [] : [prefix]));
  return {
    name,
    since,
    limits: {
      prefixes: openToReads.some((open) => contains(open, EVERY_KEY)) ? undefined : prefixes,
      readOnly: writable.length === 0,
      text: JSON.stringify([
        name,
        permissions.map(({ permType, key, rangeEnd }) => [permType, [...key], [...rangeEnd]]),
      ]),
      refusal: (method, request) => {
        if (isOwn(request) || usesOf(method, request)?.every(isOpen) === true) return undefined;
        return `the roles of user ${name} do not permit all keys of this call: request fewer keys, or have a role granted`;
      },
    },
  };
}

/** Merges overlapping and adjacent spans, because a request may cover several. */
function merged(spans: readonly Span[]): readonly Span[] {
  const joined: Span[] = [];
  for (const { start, end } of [...spans].sort((a, b) => Buffer.compare(a.start, b.start))) {
    const last = joined.at(-1);
    if (last === undefined || (last.end !== undefined && Buffer.compare(last.end, start) < 0)) {
      joined.push({ start, end });
    } else if (last.end !== undefined && (end === undefined || Buffer.compare(last.end, end) < 0)) {
      joined[joined.length - 1] = { start: last.start, end };
    }
  }
  return joined;
}

function contains(open: Span, { start, end }: Span): boolean {
  // Keys are never empty, and etcd's clients grant all keys as a range that starts at the first possible key.
  if (Buffer.compare(open.start, start.length === 0 ? FIRST_KEY : start) > 0) return false;
  return open.end === undefined || (end !== undefined && Buffer.compare(end, open.end) <= 0);
}
