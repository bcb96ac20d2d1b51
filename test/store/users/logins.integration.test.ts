// Tests logins when the store is full of users, and after many earlier logins.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { Auth } from "../../../src/gen/etcd/rpc_pb.js";
import { AuthCommandSchema, KvAuthSchema, type KvLoginKeySchema } from "../../../src/gen/records/store_pb.js";
import { MAX_LOGIN_KEYS } from "../../../src/store/kv/kv-limits.js";
import { AUTH_PROBLEMS, KvAuth } from "../../../src/store/kv/metadata/auth.js";
import { LoginKey, Logins } from "../../../src/store/users/logins.js";
import { Passwords } from "../../../src/store/users/passwords.js";
import { startMemoryNode } from "../memory-node.js";

test("only the newest unexpired login keys are kept", () => {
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

test("the login key of a leader whose clock is ahead does not end the other keys", () => {
  const auth = new KvAuth();
  const [right, ahead] = [new LoginKey(0), new LoginKey(25 * 3_600_000)];
  for (const { record } of [right, ahead])
    auth.apply(create(AuthCommandSchema, { change: { case: "addLoginKey", value: record } }));
  expect(right.serves(auth.state, 0)).toBe(true);
});

test("users and roles can fill the store but leave space for login keys", async () => {
  const { transport } = await startMemoryNode(onTestFinished);
  const auth = createClient(Auth, transport);
  const verify = vi.spyOn(Passwords.prototype, "verify").mockResolvedValue(true);
  onTestFinished(() => verify.mockRestore());
  await auth.userAdd({ name: "root", password: "secret" });
  await auth.userGrantRole({ user: "root", role: "root" });
  await auth.roleAdd({ name: "r" });
  const grant = (from: string) => auth.roleGrantPermission({ name: "r", perm: { key: Buffer.from(from) } });
  // Grants ever smaller permissions until almost nothing fits.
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

/** A login of the user ann, whose password was set at revision 3. It was issued at the Unix epoch. */
const EARLIER_LOGIN =
  "CgNhbm4QAxiA3MwUIiwwKjAFBgMrZXADIQDLSum8jDXvUrdxgjAAbAuVKXGQiN_ltTcRJw1y6qJufA.QDdVCARnekr" +
  "7QIa7YbSWTYCIH7qYFNRlar8-KKCcALmAPyq4cbP1ki-NlfG36gRY3NMuLpKH9DUHkIioWq9GBQ";
const EARLIER_KEY = "MCowBQYDK2VwAyEAy0rpvIw171K3cYIwAGwLlSlxkIjf5bU3EScNcuqibnw=";

test("a login signed by an earlier version is accepted during a rolling upgrade", () => {
  const publicKey = Buffer.from(EARLIER_KEY, "base64");
  const state = create(KvAuthSchema, {
    users: [{ name: "ann", since: 3n }],
    loginKeys: [{ publicKey, endsAtMs: 86_400_000n }],
  });
  const userAt = (nowMs: number) => new Logins().userOf(EARLIER_LOGIN, state, nowMs)?.name;
  expect([userAt(0), userAt(43_199_999), userAt(43_200_000)]).toEqual(["ann", "ann", undefined]);
});

test("a login is invalid without its signing key, even if it was verified before", () => {
  const logins = new Logins();
  const userWith = (keys: readonly string[]) => {
    const loginKeys = keys.map((key) => ({ publicKey: Buffer.from(key, "base64"), endsAtMs: 86_400_000n }));
    const state = create(KvAuthSchema, { users: [{ name: "ann", since: 3n }], loginKeys });
    return logins.userOf(EARLIER_LOGIN, state, 0)?.name;
  };
  expect([userWith([EARLIER_KEY]), userWith([]), userWith([EARLIER_KEY])]).toEqual(["ann", undefined, "ann"]);
});
