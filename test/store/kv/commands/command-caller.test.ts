// Permissions that depend on replicated state are checked when a command is applied.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { expect, test } from "vitest";
import { Permission_Type } from "../../../../src/gen/etcd/auth_pb.js";
import { TxnRequestSchema as EtcdTxnRequestSchema } from "../../../../src/gen/etcd/rpc_pb.js";
import { WriteIdSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { TxnRequestSchema } from "../../../../src/gen/raftnode/kv_pb.js";
import { Denial, KvCallerSchema, type KvResult } from "../../../../src/gen/records/store_pb.js";
import { withCaller } from "../../../../src/store/kv/commands/command-caller.js";
import {
  decodeResult,
  encodeAllowFormat,
  encodeEtcdTxn,
  encodeGrantLease,
  encodeRevokeLease,
  encodeSet,
  encodeTxn,
} from "../../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { authCommand, memoryStore } from "../support.js";

const VALUE = Buffer.from("v");
const [OWN, FOREIGN] = [1n, 2n];

function start() {
  const { state, apply } = memoryStore();
  const perm = { permType: Permission_Type.WRITE, key: Buffer.from("shop/"), rangeEnd: Buffer.from("shop0") };
  for (const command of [
    encodeAllowFormat(NEWEST_COMMAND_FORMAT),
    authCommand({ case: "userAdd", value: { name: "root" } }),
    authCommand({ case: "userGrantRole", value: { user: "root", role: "root" } }),
    authCommand({ case: "userAdd", value: { name: "shop" } }),
    authCommand({ case: "roleAdd", value: { name: "shop" } }),
    authCommand({ case: "roleGrantPermission", value: { name: "shop", perm } }),
    authCommand({ case: "userGrantRole", value: { user: "shop", role: "shop" } }),
    authCommand({ case: "enable", value: {} }),
    encodeGrantLease(OWN, 5_000),
    encodeGrantLease(FOREIGN, 5_000),
    encodeSet("shop/a", VALUE, { leaseId: OWN }),
    encodeSet("shop/b", VALUE, { leaseId: FOREIGN }),
    encodeSet("secret", VALUE, { leaseId: FOREIGN }),
  ]) {
    apply(command);
  }
  const run = (command: Uint8Array, caller: MessageInitShape<typeof KvCallerSchema>): KvResult =>
    decodeResult(apply(withCaller(command, create(KvCallerSchema, caller))));
  return { state, apply, run, authRevision: state.auth.state.revision };
}

const USES: Record<string, (leaseId: bigint) => Uint8Array> = {
  revoke: (leaseId) => encodeRevokeLease(leaseId),
  set: (leaseId) => encodeSet("shop/c", VALUE, { leaseId }),
  transaction: (leaseId) =>
    encodeTxn(
      create(TxnRequestSchema, {
        success: [{ operation: { case: "set", value: { key: "shop/c", leaseId } } }],
      }),
    ),
  "nested etcd transaction": (lease) => {
    const put = { request: { case: "requestPut", value: { key: Buffer.from("shop/c"), lease } } } as const;
    return encodeEtcdTxn(
      create(EtcdTxnRequestSchema, {
        success: [{ request: { case: "requestTxn", value: { success: [put] } } }],
      }),
    );
  },
};

test.each(Object.entries(USES))(
  "a limited caller cannot use a lease that has a foreign key: %s",
  (_, use) => {
    for (const limits of [{ user: "shop" }, { prefixes: ["other/", "shop/"] }]) {
      const { state, run, authRevision } = start();
      const { revision } = state;
      expect(run(use(FOREIGN), { authRevision, ...limits })).toMatchObject({
        denial: Denial.LEASED_KEY,
        revision,
      });
      expect(run(use(OWN), { authRevision, ...limits }).revision).toBe(revision + 1n);
      expect(run(use(FOREIGN), { authRevision }).revision).toBe(revision + 2n);
    }
  },
);

test("a write is denied if the users changed after it was authorized", () => {
  const { apply, run, authRevision } = start();
  const write = encodeSet("shop/c", VALUE);
  expect(run(write, { authRevision: 0n }).denial).toBe(Denial.AUTH_CHANGED);
  apply(authCommand({ case: "userRevokeRole", value: { name: "shop", role: "shop" } }));
  expect(run(write, { authRevision, user: "shop" }).denial).toBe(Denial.AUTH_CHANGED);
});

test("a denied write can be retried, and an applied write is never reported as denied", () => {
  const { run, authRevision } = start();
  const writeId = create(WriteIdSchema, { clientId: new Uint8Array(16), sequence: 1n });
  const write = encodeSet("shop/c", VALUE, { writeId });
  expect(run(write, { authRevision: 1n }).denial).toBe(Denial.AUTH_CHANGED);
  const applied = run(write, { authRevision });
  expect(applied.denial).toBe(Denial.NONE);
  expect(run(write, { authRevision: 1n })).toEqual(applied);
});
