// Tests users without a server: etcd's rules for changes, what roles grant, and when logins expire.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Permission_Type } from "../../../src/gen/etcd/auth_pb.js";
import {
  Auth,
  AuthRoleListRequestSchema,
  DeleteRangeRequestSchema,
  KV,
  Lease,
  LeaseGrantRequestSchema,
  PutRequestSchema,
  RangeRequestSchema,
  Watch,
} from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { AuthCommandSchema } from "../../../src/gen/records/store_pb.js";
import { encodeAuthChange } from "../../../src/store/kv/commands/kv-command.js";
import { bodyForNewStore } from "../../../src/store/kv/disk/kv-snapshot-format.js";
import { LOGIN_KEYS_BYTES, MAX_AUTH_BYTES, MAX_LOGIN_KEYS } from "../../../src/store/kv/kv-limits.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { AUTH_PROBLEMS, KvAuth } from "../../../src/store/kv/metadata/auth.js";
import { LoginKey } from "../../../src/store/users/logins.js";
import { storeUsers } from "../../../src/store/users/store-users.js";
import { propertyRuns } from "../../support/property.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { authChange } from "../kv/random-commands.js";
import { allowCommand, applyAll, inChunks, snapshotBytes } from "../kv/support.js";
import { PlainUsers, viewOf } from "./plain-users.js";

type Change = MessageInitShape<typeof AuthCommandSchema>["change"];

const { READ, WRITE, READWRITE } = Permission_Type;
const HOUR_MS = 3_600_000;
const key = (from: string) => Buffer.from(from, "latin1");
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString("latin1");
const addUser = (name: string): NonNullable<Change> => ({
  case: "userAdd",
  value: { name, hashedPassword: "x" },
});
const addRole = (name: string): Change => ({ case: "roleAdd", value: { name } });
const grantRole = (user: string, role: string): Change => ({ case: "userGrantRole", value: { user, role } });
const ENABLED: readonly NonNullable<Change>[] = [
  { case: "userAdd", value: { name: "root" } },
  { case: "userGrantRole", value: { user: "root", role: "root" } },
  { case: "enable", value: {} },
];
const permit = (from: string, end: string, permType = READWRITE, name = "r"): NonNullable<Change> => ({
  case: "roleGrantPermission",
  value: { name, perm: { key: key(from), rangeEnd: key(end), permType } },
});
/** Uses one role and few ranges, so that many ranges are equal or start at the same key. */
const permissionChange = fc
  .record({ from: fc.constantFrom("a", "b"), end: fc.constantFrom("", "c", "\0"), type: fc.nat(2) })
  .chain(({ from, end, type }) => {
    const range = { key: key(from), rangeEnd: key(end) };
    return fc.constantFrom<NonNullable<Change>>(
      { case: "roleGrantPermission", value: { name: "r", perm: { ...range, permType: type } } },
      { case: "roleRevokePermission", value: { role: "r", ...range } },
    );
  });
const apply = (auth: KvAuth, ...changes: readonly Change[]) =>
  changes.map((change) => auth.apply(create(AuthCommandSchema, { ...(change && { change }) })));

describe("auth changes", () => {
  test("invalid changes are rejected as in etcd and have no effect", () => {
    const auth = new KvAuth();
    const P = AUTH_PROBLEMS;
    const steps: readonly (readonly [Change, string | undefined])[] = [
      [{ case: "enable", value: {} }, P.noRootUser],
      [addUser("root"), undefined],
      [{ case: "enable", value: {} }, P.noRootRole],
      [grantRole("root", "root"), undefined],
      [{ case: "enable", value: {} }, undefined],
      [addUser(""), P.userEmpty],
      [addUser("root"), P.userExists],
      [addUser("x".repeat(129)), P.nameTooLong],
      [addUser("ü".repeat(64)), undefined],
      [addUser("ü".repeat(65)), P.nameTooLong],
      [addRole("x".repeat(129)), P.nameTooLong],
      [grantRole("u", "root"), P.userNotFound],
      [{ case: "userRevokeRole", value: { name: "u", role: "r" } }, P.userNotFound],
      [{ case: "roleDelete", value: { role: "r" } }, P.roleNotFound],
      [{ case: "roleRevokePermission", value: { role: "r", key: key("a") } }, P.roleNotFound],
      [{ case: "userDelete", value: { name: "root" } }, P.invalid],
      [{ case: "userRevokeRole", value: { name: "root", role: "root" } }, P.invalid],
      [{ case: "roleDelete", value: { role: "root" } }, P.invalid],
      [{ case: "userDelete", value: { name: "u" } }, P.userNotFound],
      [{ case: "userChangePassword", value: { name: "u" } }, P.userNotFound],
      [addUser("u"), undefined],
      [grantRole("u", "r"), P.roleNotFound],
      [addRole(""), P.roleEmpty],
      [addRole("r"), undefined],
      [addRole("r"), P.roleExists],
      [{ case: "userRevokeRole", value: { name: "u", role: "r" } }, P.roleNotGranted],
      [{ case: "roleGrantPermission", value: { name: "r" } }, P.permissionNotGiven],
      [permit("b", "a"), P.invalid],
      [permit("a", "a"), P.invalid],
      [permit("a", "\0\0"), P.invalid],
      [permit("", "a"), P.invalid],
      [permit("a", "", READ, "none"), P.roleNotFound],
      [{ case: "roleRevokePermission", value: { role: "r", key: key("a") } }, P.permissionNotGranted],
      [undefined, P.invalid],
    ];
    for (const [change, problem] of steps) {
      const before = auth.encoded;
      expect([change?.case, ...apply(auth, change)]).toEqual([change?.case, problem]);
      if (problem !== undefined) expect(auth.encoded).toBe(before);
    }
  });

  test("changes match the reference model and end the affected users' logins", async () => {
    await fc.assert(
      fc.property(
        fc.boolean(),
        fc.array(authChange, { maxLength: 60, size: "max" }),
        (hasStarted, changes) => {
          const begin = hasStarted ? ENABLED : [];
          const auth = new KvAuth();
          const model = new PlainUsers();
          const users = storeUsers({ auth, leases: { get: () => undefined }, now: () => 0 });
          const tokens = new Map<string, string>();
          let signer = new LoginKey(0);
          for (const command of [...begin, ...changes].map((change) =>
            create(AuthCommandSchema, { change }),
          )) {
            const { change } = command;
            const before = auth.encoded;
            const { revision } = users;
            const ended = model.endedBy(change);
            const isDone = model.apply(change);
            expect([change, auth.apply(command) === undefined]).toEqual([change, isDone]);
            expect(viewOf(auth.state)).toEqual(model.view());
            // The revision must change, so that permissions cached under it are invalidated.
            const isAsBefore = users.revision === revision && auth.state.enabled;
            if (isDone && change.case !== "addLoginKey") expect(isAsBefore).toBe(false);
            expect(users.revision === undefined).toBe(!auth.state.enabled);
            if (!isDone) expect(auth.encoded).toBe(before);
            for (const [name, token] of tokens) {
              const isOver = isDone && ended.includes(name);
              if (users.find(token)?.name !== (isOver ? undefined : name)) {
                expect.fail(
                  `${change.case}: the login of ${name} ${isOver ? "is still valid" : "has ended"}`,
                );
              }
              if (isOver) tokens.delete(name);
            }
            if (!signer.serves(auth.state, 0)) {
              signer = new LoginKey(0);
              apply(auth, { case: "addLoginKey", value: signer.record });
            }
            for (const user of auth.state.users) {
              if (!tokens.has(user.name)) tokens.set(user.name, signer.sign(user, 0));
            }
          }
          const loaded = new KvAuth();
          loaded.load(auth.encoded);
          expect(viewOf(loaded.state)).toEqual(model.view());
        },
      ),
      propertyRuns(40),
    );
  });

  test("changing one permission leaves the role's others unchanged", async () => {
    await fc.assert(
      fc.property(fc.array(permissionChange, { maxLength: 12 }), (changes) => {
        const auth = new KvAuth();
        const model = new PlainUsers();
        for (const change of [addRole("r"), ...changes]) {
          const command = create(AuthCommandSchema, { ...(change && { change }) });
          expect([change, auth.apply(command) === undefined]).toEqual([change, model.apply(command.change)]);
          expect(viewOf(auth.state)).toEqual(model.view());
        }
      }),
      propertyRuns(50),
    );
  });

  test("applied changes notify listeners, and all but login keys bump the revision", () => {
    const auth = new KvAuth();
    const received: unknown[] = [];
    const stop = auth.onChange(() => received.push([auth.state.revision, auth.state.users.length]));
    apply(auth, addUser("a"));
    const earlier = auth.encoded;
    apply(auth, addUser("a"), { case: "addLoginKey", value: {} }, addUser("b"));
    auth.load(earlier);
    expect(auth.encoded).toEqual(earlier);
    stop();
    apply(auth, addUser("c"));
    expect(received).toEqual([
      [1n, 1],
      [1n, 1],
      [2n, 2],
      [1n, 1],
    ]);
  });

  test("a role's permissions stay in key order, and a user has its newest password", () => {
    const auth = new KvAuth();
    apply(auth, addRole("r"), permit("b", ""), permit("c", ""), permit("a", "z"), addUser("u"), addUser("v"));
    apply(auth, { case: "userChangePassword", value: { name: "u", hashedPassword: "new" } });
    expect(auth.state.roles[0]?.permissions.map((granted) => text(granted.key))).toEqual(["a", "b", "c"]);
    expect(auth.state.users.map(({ passwordHash }) => passwordHash)).toEqual(["new", "x"]);
  });

  test("names are sorted by code unit, which is the same on every machine", () => {
    const auth = new KvAuth();
    const names = ["B", "a", "z", "ä"];
    for (const name of names.toReversed()) apply(auth, addUser(name), addRole(name), grantRole("ä", name));
    const lists = [auth.state.users, auth.state.roles].map((list) => list.map(({ name }) => name));
    expect([...lists, auth.user("ä")?.roles]).toEqual([names, names, names]);
  });

  test("checking space for a change does not apply it", () => {
    const auth = new KvAuth();
    apply(auth, addUser("u"), addRole("r"));
    const before = structuredClone(auth.state);
    const password = { case: "userChangePassword", value: { name: "u" } } as const;
    for (const attempted of [addUser("v"), addUser("u"), password]) {
      expect(auth.spaceProblem(create(AuthCommandSchema, { change: attempted }).change)).toBeUndefined();
    }
    expect(auth.state).toEqual(before);
  });

  test("apply allows the exact size limit, while a leader reserves space for login keys", () => {
    const grant = (bytes: number) => create(AuthCommandSchema, { change: permit("k".repeat(bytes), "") });
    const withRole = () => {
      const auth = new KvAuth();
      apply(auth, addRole("r"));
      return auth;
    };
    // Existing login keys count against the reserved space.
    const withLogin = withRole();
    apply(withLogin, { case: "addLoginKey", value: new LoginKey(0).record });
    const sample = withRole();
    sample.apply(grant(100_000));
    const most = 100_000 + MAX_AUTH_BYTES - sample.encoded.length;
    const outcomes = [undefined, AUTH_PROBLEMS.tooMuch];
    expect([0, 1].map((more) => withRole().apply(grant(most + more)))).toEqual(outcomes);
    expect(
      [0, 1].map((more) => withLogin.spaceProblem(grant(most - LOGIN_KEYS_BYTES + more).change)),
    ).toEqual(outcomes);
  });

  test("all login keys still fit after the last accepted change", () => {
    const auth = new KvAuth();
    const commands = Array.from({ length: 300 }, (_, at) =>
      create(AuthCommandSchema, {
        change: { case: "userAdd", value: { name: `u${at}`, hashedPassword: "x".repeat(1_000) } },
      }),
    );
    const refused = commands.filter((command) => {
      const problem = auth.spaceProblem(command.change);
      return problem !== undefined || auth.apply(command) !== undefined;
    });
    expect(refused.length).toBeGreaterThan(0);
    const keys = Array.from({ length: MAX_LOGIN_KEYS }, () => new LoginKey(HOUR_MS).record);
    expect(new Set(apply(auth, ...keys.map((value): Change => ({ case: "addLoginKey", value }))))).toEqual(
      new Set([undefined]),
    );
    const deletion = create(AuthCommandSchema, { change: { case: "userDelete", value: { name: "u0" } } });
    expect(auth.spaceProblem(deletion.change)).toBeUndefined();
  });

  test("a login key is used only once stored, and while it outlives a new login", () => {
    const signer = new LoginKey(0);
    const auth = new KvAuth();
    expect(signer.serves(auth.state, 0)).toBe(false);
    apply(auth, { case: "addLoginKey", value: signer.record });
    const servedAt = [0, 12 * HOUR_MS, 12 * HOUR_MS + 1].filter((nowMs) => signer.serves(auth.state, nowMs));
    expect(servedAt).toEqual([0, 12 * HOUR_MS]);
  });

  test("a password can be replaced in a full store", () => {
    const auth = new KvAuth();
    const hashedPassword = "x".repeat(1_000);
    const names = Array.from({ length: 300 }, (_, at) => `u${at}`);
    // Fills the store to the limit, as leaders of earlier versions did.
    apply(auth, ...names.map((name): Change => ({ case: "userAdd", value: { name, hashedPassword } })));
    const { change } = create(AuthCommandSchema, {
      change: { case: "userChangePassword", value: { name: "u0", hashedPassword } },
    });
    expect(auth.spaceProblem(change)).toBeUndefined();
  });

  test("deleting a role removes it from its users", () => {
    const auth = new KvAuth();
    apply(auth, addRole("r"), addUser("u"), grantRole("u", "r"), {
      case: "roleDelete",
      value: { role: "r" },
    });
    expect(auth.user("u")?.roles).toEqual([]);
  });
});

describe("a login", () => {
  /** Logs in the user `u` at hour 0. */
  function login(...changes: readonly Change[]) {
    const auth = new KvAuth();
    let hour = 0;
    const now = () => 1_000 * HOUR_MS + hour * HOUR_MS;
    const signer = new LoginKey(now());
    apply(auth, addUser("root"), grantRole("root", "root"), addUser("u"), addRole("r"), grantRole("u", "r"));
    apply(auth, ...changes, { case: "enable", value: {} }, { case: "addLoginKey", value: signer.record });
    const user = auth.user("u");
    const token = user === undefined ? "" : signer.sign(user, now());
    const users = storeUsers({ auth, leases: { get: () => undefined }, now });
    const userAt = (hours: number) => {
      hour = hours;
      return users.find(token);
    };
    return { auth, token, users, userAt };
  }

  test("grants its roles' ranges, and merges adjacent ones", () => {
    const { userAt } = login(
      permit("a", "b"),
      permit("b", "c", READ),
      permit("d", ""),
      permit("x", "\0", WRITE),
    );
    const limits = userAt(0)?.limits;
    const range = (from: string, end = "") =>
      limits?.refusal(KV.method.range, create(RangeRequestSchema, { key: key(from), rangeEnd: key(end) })) ===
      undefined;
    const put = (at: string) =>
      limits?.refusal(KV.method.put, create(PutRequestSchema, { key: key(at) })) === undefined;
    const open: [string, string?][] = [["a", "c"], ["b"], ["d"], ["a", "b\xff"]];
    expect(
      open.filter((ends) => !range(...ends)),
      "denied ranges",
    ).toEqual([]);
    const shut: [string, string?][] = [["a", "d"], ["c"], ["d", "e"], ["x"], ["a", "\0"]];
    expect(
      shut.filter((ends) => range(...ends)),
      "allowed ranges",
    ).toEqual([]);
    expect(["a", "x", "\xff", "b", "c"].filter(put)).toEqual(["a", "x", "\xff"]);
    expect(limits?.refusal(KV.method.put, create(LeaseGrantRequestSchema))).toBeUndefined();
    expect(limits?.refusal(KV.method.put, create(AuthRoleListRequestSchema))).toContain("roles of user u");
  });

  test("allows a range if permissions cover every part of it", async () => {
    const point = fc.constantFrom("a", "a\0", "aa", "b", "b\xff", "c", "d");
    const end = fc.oneof(point, fc.constantFrom("", "\0"));
    const range = fc
      .tuple(fc.oneof(point, fc.constant("\0")), end)
      .filter(([from, to]) => to === "" || to === "\0" || from < to);
    const permission = fc.tuple(range, fc.constantFrom(READ, WRITE, READWRITE));
    /** Returns the exclusive end: a string after all others, or right after the single key. */
    const endOf = ([from, to]: readonly [string, string]) =>
      to === "" ? `${from}\0` : to === "\0" ? "\xff\xff" : to;
    await fc.assert(
      fc.property(
        fc.array(permission, { maxLength: 6 }),
        fc.array(range, { minLength: 6 }),
        (given, requested) => {
          const { auth, userAt } = login(...given.map(([[from, to], type]) => permit(from, to, type)));
          const kept = auth.state.roles.flatMap(({ permissions }) => permissions);
          const limits = userAt(0)?.limits;
          for (const [from, to] of requested) {
            const ends = given.flatMap(([each]) => [each[0], endOf(each)]);
            const parts = [from, ...ends].filter((at) => at >= from && at < endOf([from, to]));
            const isOpen = (other: Permission_Type) =>
              parts.every((at) =>
                kept.some(({ key: first, rangeEnd, permType }) => {
                  const span = [text(first), text(rangeEnd)] as const;
                  return permType !== other && span[0] <= at && at < endOf(span);
                }),
              );
            // No key is empty, so an empty start means the first key.
            for (const start of from === "\0" && to !== "" ? [from, ""] : [from]) {
              const span = { key: key(start), rangeEnd: key(to) };
              const refusals = [
                limits?.refusal(KV.method.range, create(RangeRequestSchema, span)),
                limits?.refusal(KV.method.deleteRange, create(DeleteRangeRequestSchema, span)),
              ];
              const isDone = refusals.map((refusal) => refusal === undefined);
              expect([start, to, ...isDone]).toEqual([start, to, isOpen(WRITE), isOpen(READ)]);
            }
          }
        },
      ),
      propertyRuns(40),
    );
  });

  test.each([
    ["by one permission", [permit("\0", "\0")]],
    ["alongside a narrower permission", [permit("\0", "\0"), permit("a/", "a0")]],
    ["in two parts", [permit("\0", "b"), permit("b", "\0")]],
  ])("allows requests for all keys when they are granted %s", (_, permissions) => {
    const limits = login(...permissions).userAt(0)?.limits;
    const { range, watch, deleteRange, leases } = KvService.method;
    const all = { range: { range: { case: "prefix", value: "" } } } as const;
    const interval = { range: { range: { case: "interval", value: {} } } } as const;
    const everything = { requestUnion: { case: "createRequest", value: { rangeEnd: key("\0") } } } as const;
    const refusals = [
      limits?.refusal(range, create(range.input, all)),
      limits?.refusal(range, create(range.input, interval)),
      limits?.refusal(watch, create(watch.input, all)),
      limits?.refusal(deleteRange, create(deleteRange.input, all)),
      limits?.refusal(leases, create(leases.input)),
      limits?.refusal(Lease.method.leaseLeases, create(Lease.method.leaseLeases.input)),
      limits?.refusal(Watch.method.watch, create(Watch.method.watch.input, everything)),
    ];
    expect(refusals).toEqual(refusals.map(() => undefined));
    expect(limits?.prefixes).toBeUndefined();
  });

  test("summarizes its limits, and the summary follows permission changes", () => {
    const { auth, userAt } = login(permit("a/", "a0"), permit("b", "", WRITE), permit("c", "d", READ));
    const before = userAt(0)?.limits;
    expect(before).toMatchObject({ prefixes: ["a/", "c"], readOnly: false });
    apply(auth, permit("c", "d", WRITE));
    expect(userAt(0)?.limits?.text).not.toBe(before?.text);
    expect(userAt(0)?.limits?.prefixes).toEqual(["a/"]);
    expect(login(permit("a", "", READ)).userAt(0)?.limits).toMatchObject({ prefixes: ["a"], readOnly: true });
    apply(auth, grantRole("u", "root"));
    expect(userAt(0)).toMatchObject({ name: "u", limits: undefined });
  });

  test("grants nothing from others' roles, and can read only its own user and roles", () => {
    const limits = login(addRole("other"), permit("a", "", READWRITE, "other")).userAt(0)?.limits;
    const { userGet, roleGet, userDelete, roleDelete } = Auth.method;
    const refusals = {
      "its user": limits?.refusal(userGet, create(userGet.input, { name: "u" })),
      "its role": limits?.refusal(roleGet, create(roleGet.input, { role: "r" })),
      "another user": limits?.refusal(userGet, create(userGet.input, { name: "root" })),
      "another role": limits?.refusal(roleGet, create(roleGet.input, { role: "other" })),
      "to delete its user": limits?.refusal(userDelete, create(userDelete.input, { name: "u" })),
      "to delete its role": limits?.refusal(roleDelete, create(roleDelete.input, { role: "r" })),
      "another role's key": limits?.refusal(KV.method.range, create(RangeRequestSchema, { key: key("a") })),
    };
    const open = Object.entries(refusals).filter(([, refusal]) => refusal === undefined);
    expect(open.map(([label]) => label)).toEqual(["its user", "its role"]);
    expect(limits).toMatchObject({ prefixes: [], readOnly: true });
  });

  test("allows a transaction only if all of its steps are allowed", () => {
    const limits = login(permit("a", "")).userAt(0)?.limits;
    const { txn } = KV.method;
    const refusal = (...keys: readonly string[]) =>
      limits?.refusal(txn, create(txn.input, { compare: keys.map((name) => ({ key: key(name) })) }));
    expect(refusal("a", "a")).toBeUndefined();
    expect(refusal("a", "b", "a")).toContain("roles of user u");
  });

  test("notifies listeners of changes until they unsubscribe", () => {
    const { auth, users } = login();
    const listener = vi.fn();
    const stop = users.onChange(listener);
    apply(auth, addUser("v"));
    stop();
    apply(auth, addUser("w"));
    expect(listener).toHaveBeenCalledTimes(1);
  });

  test("has the same limits text exactly when the permissions are the same", () => {
    const permissions = [permit("a", "c"), permit("b", "c"), permit("a", "d"), permit("a", "c", READ)];
    const textsOf = () => permissions.map((permission) => login(permission).userAt(0)?.limits?.text);
    expect(new Set([...textsOf(), ...textsOf()]).size).toBe(permissions.length);
  });

  test("stays valid for an open call after expiry, until its user is replaced", () => {
    const { auth, token, users, userAt } = login();
    const before = userAt(0);
    expect(userAt(12)).toBeUndefined();
    apply(auth, permit("a/", "a0"));
    expect(users.find(token, before)).toMatchObject({ name: "u", limits: { prefixes: ["a/"] } });
    apply(auth, { case: "userChangePassword", value: { name: "u" } });
    expect(users.find(token, before)).toBeUndefined();
  });

  test("may belong to a new user while the node lacks its key or revision, until it expires", () => {
    const { auth, token, users, userAt } = login();
    const user = auth.user("u") ?? expect.unreachable();
    const signer = new LoginKey(1_000 * HOUR_MS);
    const since = (revision: bigint) => signer.sign({ ...user, since: revision }, 1_000 * HOUR_MS);
    const { revision } = auth.state;
    const tokens = {
      known: token,
      "issued at the last change": since(revision),
      "issued at the next change": since(revision + 1n),
      "not a login token": token.replace(".", ""),
      empty: ".",
      unreadable: "_w.AA",
    };
    const mayBeNew = () =>
      Object.entries(tokens).flatMap(([name, shown]) => (users.mayBeNewUser?.(shown) ? name : []));
    expect(mayBeNew()).toEqual(["issued at the last change", "issued at the next change"]);
    apply(auth, { case: "addLoginKey", value: signer.record });
    expect(mayBeNew()).toEqual(["issued at the next change"]);
    userAt(12);
    expect(mayBeNew()).toEqual([]);
  });

  test("cannot grant leases with read-only permissions", () => {
    const limits = login(permit("a", "b", READ)).userAt(0)?.limits;
    expect(limits?.refusal(KV.method.put, create(LeaseGrantRequestSchema))).toContain("roles of user u");
  });

  test("ends on expiry, password change, user deletion or disabling authentication", () => {
    const { userAt: atHour } = login();
    expect([atHour(11)?.name, atHour(12)]).toEqual(["u", undefined]);
    // A token that is first presented after its expiry is rejected too.
    expect(login().userAt(12)).toBeUndefined();
    for (const changes of [
      [{ case: "userChangePassword", value: { name: "u", hashedPassword: "x" } }],
      [{ case: "userDelete", value: { name: "u" } }, addUser("u")],
      [
        { case: "disable", value: {} },
        { case: "enable", value: {} },
      ],
    ] satisfies readonly (readonly Change[])[]) {
      const { auth, userAt } = login();
      expect(userAt(0)?.name).toBe("u");
      apply(auth, ...changes);
      expect(userAt(0)).toBeUndefined();
    }
  });

  test("is invalid after a restore, even if the same user changes are repeated", async () => {
    const open = () =>
      KvStateMachine.open({ dir: temporaryFolder(), flushDelayMs: 2 ** 31 - 1, history: {} });
    const [lost, restored] = [await open(), await open()];
    onTestFinished(async () => void (await Promise.all([lost.close(), restored.close()])));
    const change = async (machine: KvStateMachine, changes: readonly NonNullable<Change>[]) => {
      const first = machine.appliedIndex + 1n;
      const commands = changes.map((each, at) => {
        const { change } = create(AuthCommandSchema, { change: each });
        return { index: first + BigInt(at), term: 1n, data: encodeAuthChange(change) };
      });
      await applyAll(machine, commands);
    };
    const signer = new LoginKey(0);
    const loginsOf = ({ auth }: KvStateMachine) => auth.state.users.map((user) => signer.sign(user, 0));
    const valid = ({ auth, leases }: KvStateMachine, tokens: readonly string[]) => {
      const users = storeUsers({ auth, leases, now: () => 0 });
      return tokens.map((token) => users.find(token)?.name);
    };

    await applyAll(lost, [allowCommand(1n)]);
    await change(lost, [...ENABLED, addUser("u"), { case: "addLoginKey", value: signer.record }]);
    const backup = await snapshotBytes(lost);
    const index = lost.appliedIndex;
    const tokens = loginsOf(lost);
    const later = [{ case: "userChangePassword", value: { name: "u" } }, addUser("v")] as const;
    await change(lost, later);
    tokens.push(...loginsOf(lost));
    expect(valid(lost, tokens)).toEqual(["root", undefined, "root", "u", "v"]);

    await restored.restore(index + 1_000_000n, bodyForNewStore(inChunks(backup, 700), index + 1_000_000n));
    const atFirst = valid(restored, tokens);
    await change(restored, later);
    const nobody = tokens.map(() => undefined);
    expect([atFirst, valid(restored, tokens)]).toEqual([nobody, nobody]);
    expect(restored.auth.state.users.map(({ name }) => name)).toEqual(["root", "u", "v"]);
  });

  test("is invalid if it is forged or modified", () => {
    const { auth, token, users } = login();
    const user = auth.user("u");
    const foreign = user === undefined ? "" : new LoginKey(0).sign(user, 1_000 * HOUR_MS);
    const [body = "", signature = ""] = token.split(".");
    const [, other = ""] = foreign.split(".");
    for (const wrong of [
      foreign,
      `${body}.${other}`,
      `${body}AAAA.${signature}`,
      body,
      "",
      ".",
      "nonsense",
    ]) {
      // Neither the valid token nor an earlier check of this one may make it valid.
      expect([token, wrong, wrong].map((shown) => users.find(shown)?.name)).toEqual([
        "u",
        undefined,
        undefined,
      ]);
    }
  });
});
