// A request is authorized when it arrives, but earlier commands in the log may still change the users, or attach other keys to its
// lease. So a command names its caller, and every node repeats these two checks when it applies the command.

import { create, toBinary } from "@bufbuild/protobuf";
import type { TxnRequest } from "../../../gen/etcd/rpc_pb.js";
import {
  Denial,
  type KvCaller,
  KvCallerSchema,
  type KvCommand,
  KvCommandSchema,
} from "../../../gen/records/store_pb.js";
import { RulesChanged } from "../../../protocol/connect-errors.js";
import { assertNever } from "../../../raft/core/errors.js";
import { ServiceError } from "../../../raft/routing/errors.js";
import type { Identity } from "../../../server/services/access/authenticator.js";
import { prefixSpan } from "../kv-key-range.js";
import type { KvAuth } from "../metadata/auth.js";
import type { KvLeases } from "../metadata/kv-leases.js";
import { permissionsOf } from "./permissions.js";

export interface AccessState {
  readonly auth: Pick<KvAuth, "state" | "user">;
  readonly leases: Pick<KvLeases, "get">;
}

/** The revision of the users and roles; undefined while users are disabled. */
export function authRevisionOf({ state }: AccessState["auth"]): bigint | undefined {
  return state.enabled ? state.revision : undefined;
}

/** Whether every request that was allowed for `before` is also allowed for `now`, because nothing about the caller has changed. */
export function hasSameRights(before: Identity, now: Identity): boolean {
  return (
    before.name === now.name &&
    before.limits?.text === now.limits?.text &&
    before.roles.every((role) => now.roles.includes(role))
  );
}

/** @param authRevision the revision at which the request was authorized; undefined while users are disabled */
export function callerOf({ user, limits }: Identity, authRevision: bigint | undefined): KvCaller {
  return create(KvCallerSchema, {
    authRevision: authRevision ?? 0n,
    user: (limits && user?.name) ?? "",
    prefixes: user === undefined ? [...(limits?.prefixes ?? [])] : [],
  });
}

/** Adds the caller to an encoded KvCommand: concatenated protobuf messages are merged. */
export function withCaller(command: Uint8Array, caller: KvCaller): Uint8Array {
  const suffix = toBinary(KvCommandSchema, create(KvCommandSchema, { caller }));
  const joined = new Uint8Array(command.length + suffix.length);
  joined.set(command);
  joined.set(suffix, command.length);
  return joined;
}

/**
 * Checks deterministically whether a command is denied. A command without a caller comes from a node itself, or from a store
 * without access control, and is always allowed.
 */
export function commandDenial(state: AccessState, { caller, command }: KvCommand): Denial {
  return caller === undefined ? Denial.NONE : denialOf(state, caller, leaseIdsOf(command));
}

/** @param leaseIds the leases that the caller revokes, renews or attaches a key to: it must be allowed to write all their keys */
export function denialOf(
  { auth, leases }: AccessState,
  caller: KvCaller,
  leaseIds: readonly bigint[],
): Denial {
  if (caller.authRevision !== (authRevisionOf(auth) ?? 0n)) return Denial.AUTH_CHANGED;
  if (caller.user === "" && caller.prefixes.length === 0) return Denial.NONE;
  const user = auth.user(caller.user);
  const spans = user === undefined ? [] : permissionsOf(user, auth.state).writable;
  const writable = [...caller.prefixes.map(prefixSpan), ...spans];
  for (const id of new Set(leaseIds)) {
    if (leases.get(id)?.keys.areWithin(writable) === false) return Denial.LEASED_KEY;
  }
  return Denial.NONE;
}

export function throwIfDenied(denial: Denial): void {
  if (denial === Denial.NONE) return;
  if (denial === Denial.AUTH_CHANGED) throw new RulesChanged();
  throw new ServiceError(
    "permissionDenied",
    "the lease has a key that the caller may not write: use a lease of your own, or another token",
  );
}

function leaseIdsOf(command: KvCommand["command"]): readonly bigint[] {
  switch (command.case) {
    case "set":
    case "revokeLease":
      return [command.value.leaseId];
    case "txn":
      return [...command.value.success, ...command.value.failure].flatMap(({ operation }) =>
        operation.case === "set" ? [operation.value.leaseId] : [],
      );
    case "etcdTxn":
      return etcdLeaseIdsOf(command.value);
    case "delete":
    case "deleteRange":
    case "grantLease":
    case "checkpointLeases":
    case "allowFormat":
    case "compact":
    case "markTimeMs":
    case "auth":
    case "member":
    case undefined:
      return [];
    default:
      return assertNever(command);
  }
}

function etcdLeaseIdsOf({ success, failure }: TxnRequest): readonly bigint[] {
  return [...success, ...failure].flatMap(({ request }) => {
    if (request.case === "requestTxn") return etcdLeaseIdsOf(request.value);
    return request.case === "requestPut" ? [BigInt.asUintN(64, request.value.lease)] : [];
  });
}
