// Logging in where others do the same, where the store is full of users, and where there were many logins before.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { Auth } from "../../../src/gen/etcd/rpc_pb.js";
import { AuthCommandSchema, KvAuthSchema, type KvLoginKeySchema } from "../../../src/gen/records_pb.js";
import { MAX_LOGIN_KEYS } from "../../../src/placement/kv/kv-limits.js";
import { AUTH_PROBLEMS, KvAuth } from "../../../src/placement/users/auth.js";
import { Logins } from "../../../src/placement/users/logins.js";
import { Passwords } from "../../../src/placement/users/passwords.js";
import { startMemoryNode } from "../memory-node.js";
import { cheapHash } from "./cheap-hash.js";

test("of the keys for logins the newest are kept, and none that has ended", () => {
  const auth = new KvAuth();
  const add = (value: MessageInitShape<typeof KvLoginKeySchema>) =>
    auth.apply(create(AuthCommandSchema, { change: { case: "addLoginKey", value } }));
  const kept = () => auth.state.loginKeys.map(({ publicKey }) => publicKey[0]);
  const numbers = Array.from({ length: MAX_LOGIN_KEYS + 3 }, (_, at) => at);
  for (const number of numbers) {
    const endsAtMs = number < 5 ? 10n : 11n;
    expect(add({ publicKey: Buffer.of(number), beginsAtMs: 0n, endsAtMs })).toBeUndefined();
  }
  expect(kept()).toEqual(numbers.slice(3));
  add({ publicKey: Buffer.of(100), beginsAtMs: 10n, endsAtMs: 20n });
  expect(kept()).toEqual([...numbers.slice(5), 100]);
});

test("each password is checked for whom it is shown, also when several are at the same time", async () => {
  const passwords = new Passwords();
  const [one, other] = [cheapHash("one"), cheapHash("other")];
  for (let time = 0; time < 2; time += 1) {
    const asked = [
      passwords.isRight("one", one, "ann"),
      // She has changed it meanwhile.
      passwords.isRight("one", other, "ann"),
      passwords.isRight("other", other, "ann"),
      passwords.isRight("other", one, "bob"),
    ];
    expect(await Promise.all(asked)).toEqual([true, false, true, false]);
  }
});

test("while many passwords wait, who has been in gets in, and others come later, also where there is no such user", async () => {
  const passwords = new Passwords();
  const [right, other] = [cheapHash("right"), cheapHash("other")];
  expect(await passwords.isRight("right", right, "ann")).toBe(true);
  const waiting = Array.from({ length: 100 }, (_, at) => passwords.isRight(`${at}`, other, "bob"));
  const outcomes = await Promise.allSettled([
    passwords.isRight("right", right, "ann"),
    passwords.isRight("late", other, "bob"),
    passwords.isRight("late", undefined, "nobody"),
  ]);
  expect(outcomes.map(({ status }) => status)).toEqual(["fulfilled", "rejected", "rejected"]);
  await Promise.all(waiting);
  expect(await passwords.isRight("late", other, "bob")).toBe(false);
});

test("a password that was right makes no other one right, nor itself for a hash that has replaced its own", async () => {
  const passwords = new Passwords();
  const [old, renewed] = [cheapHash("old"), cheapHash("new")];
  const checks = [
    ["old", old, true],
    ["wrong", old, false],
    ["wrong", old, false],
    ["old", renewed, false],
    ["old", old, true],
  ] as const;
  for (const [at, [password, kept, isRight]] of checks.entries()) {
    expect(await passwords.isRight(password, kept, "ann"), `check ${at}`).toBe(isRight);
  }
});

test("no more than a thousand passwords that were right are remembered", async () => {
  const passwords = new Passwords();
  const check = (number: number) => passwords.isRight(`${number}`, cheapHash(`${number}`), "ann");
  for (let number = 0; number <= 1_000; number += 1) await check(number);
  // Only those that are remembered need no place in the queue.
  const waiting = Array.from({ length: 100 }, (_, at) => check(2_000 + at));
  expect(await Promise.allSettled([check(0), check(1_000)])).toMatchObject([
    { status: "rejected" },
    { value: true },
  ]);
  await Promise.all(waiting);
});

test("a check is shared only under one name, so that its time does not tell who has the same hash, or none", async () => {
  const passwords = new Passwords();
  const kept = cheapHash("right");
  const waiting = Array.from({ length: 100 }, (_, at) =>
    passwords.isRight("wrong", kept, `user ${at}`, "guesser"),
  );
  await expect(passwords.isRight("wrong", kept, "one more", "guesser")).rejects.toMatchObject({
    code: "inboxFull",
  });
  // New passwords wait in the same turn.
  await expect(passwords.hash("new", "guesser")).rejects.toMatchObject({ code: "inboxFull" });
  expect(new Set(await Promise.all(waiting))).toEqual(new Set([false]));
});

test("users and roles may be as many as leave room for logins, and go when others are to come", async () => {
  const { transport } = await startMemoryNode(onTestFinished);
  const auth = createClient(Auth, transport);
  const isRight = vi.spyOn(Passwords.prototype, "isRight").mockResolvedValue(true);
  onTestFinished(() => isRight.mockRestore());
  await auth.userAdd({ name: "root", options: { noPassword: true } });
  await auth.userGrantRole({ user: "root", role: "root" });
  await auth.roleAdd({ name: "r" });
  const grant = (from: string) => auth.roleGrantPermission({ name: "r", perm: { key: Buffer.from(from) } });
  // Large ones, and then smaller ones, until hardly anything more fits.
  for (const bytes of [100_000, 10_000, 1_000, 100, 20]) {
    const fill = async () => {
      for (let at = 0; at < 100; at += 1) await grant(`${at}`.padStart(bytes, "-"));
    };
    await expect(fill()).rejects.toThrow(AUTH_PROBLEMS.tooMuch);
  }
  await auth.authEnable({});
  expect((await auth.authenticate({ name: "root", password: "any" })).token).not.toBe("");
  await expect(grant("one more".padStart(100))).rejects.toThrow(AUTH_PROBLEMS.tooMuch);
  await auth.roleRevokePermission({ role: "r", key: Buffer.from("0".padStart(1_000, "-")) });
  await grant("one more".padStart(100));
});

/** Of ann, whose password is of revision 3, from the first second of 1970 on. */
const EARLIER_LOGIN =
  "CgNhbm4QAxiA3MwUIiwwKjAFBgMrZXADIQDLSum8jDXvUrdxgjAAbAuVKXGQiN_ltTcRJw1y6qJufA.QDdVCARnekr" +
  "7QIa7YbSWTYCIH7qYFNRlar8-KKCcALmAPyq4cbP1ki-NlfG36gRY3NMuLpKH9DUHkIioWq9GBQ";
const EARLIER_KEY = "MCowBQYDK2VwAyEAy0rpvIw171K3cYIwAGwLlSlxkIjf5bU3EScNcuqibnw=";

test("a login that an earlier version has signed lets its user in, for nodes are upgraded one by one", () => {
  const publicKey = Buffer.from(EARLIER_KEY, "base64");
  const state = create(KvAuthSchema, {
    users: [{ name: "ann", since: 3n }],
    loginKeys: [{ publicKey, endsAtMs: 86_400_000n }],
  });
  const userAt = (nowMs: number) => new Logins().userOf(EARLIER_LOGIN, state, nowMs)?.name;
  expect([userAt(0), userAt(43_199_999), userAt(43_200_000)]).toEqual(["ann", "ann", undefined]);
});

test("a login ends with the key that has signed it, also where it was shown before", () => {
  const logins = new Logins();
  const userWith = (keys: readonly string[]) => {
    const loginKeys = keys.map((key) => ({ publicKey: Buffer.from(key, "base64"), endsAtMs: 86_400_000n }));
    const state = create(KvAuthSchema, { users: [{ name: "ann", since: 3n }], loginKeys });
    return logins.userOf(EARLIER_LOGIN, state, 0)?.name;
  };
  expect([userWith([EARLIER_KEY]), userWith([]), userWith([EARLIER_KEY])]).toEqual(["ann", undefined, "ann"]);
});
