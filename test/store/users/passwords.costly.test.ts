// Tests how passwords are hashed, verified and queued.

import { expect, test } from "vitest";
import { Passwords } from "../../../src/store/users/passwords.js";
import { cheapHash } from "./cheap-hash.js";

test("hashes of one password differ, and each verifies only that password", async () => {
  const passwords = new Passwords();
  const [one, other] = await Promise.all([passwords.hash("secret"), passwords.hash("secret")]);
  expect(one).not.toBe(other);
  expect(one).toMatch(/^scrypt\$16384\$8\$5\$/);
  const checks = [one, one, other].map((kept) => passwords.verify("secret", kept, "ann"));
  const [first, again, byOtherHash] = await Promise.all(checks);
  expect({ first, again, byOtherHash }).toEqual({ first: true, again: true, byOtherHash: true });
  const wrong = [
    passwords.verify("Secret", one, "ann"),
    passwords.verify("", "", "ann"),
    passwords.verify("", undefined, "ann"),
  ];
  const [otherCase, emptyHash, noHash] = await Promise.all(wrong);
  expect({ otherCase, emptyHash, noHash }).toEqual({ otherCase: false, emptyHash: false, noHash: false });
});

test("at most 100 password checks are queued, and the queue accepts more once it drains", async () => {
  const passwords = new Passwords();
  // The cheapest scrypt parameters.
  const kept = `scrypt$2$1$1$c2FsdA$${Buffer.alloc(32).toString("base64url")}`;
  for (let time = 0; time < 2; time += 1) {
    const waiting = Array.from({ length: 100 }, (_, at) => passwords.verify(`${at}`, kept, "ann"));
    await expect(passwords.verify("x", kept, "ann")).rejects.toThrow(/retry later/);
    // A duplicate of a queued check takes no extra slot, however many clients send it.
    waiting.push(...Array.from({ length: 1_000 }, () => passwords.verify("7", kept, "ann")));
    expect(new Set(await Promise.all(waiting))).toEqual(new Set([false]));
  }
});

test("a caller that guesses passwords does not block other logins", async () => {
  const passwords = new Passwords();
  const kept = `scrypt$2$1$1$c2FsdA$${Buffer.alloc(32).toString("base64url")}`;
  const ended: string[] = [];
  const check = (password: string, caller: string) =>
    passwords.verify(password, kept, "ann", caller).then(
      () => ended.push(caller),
      () => ended.push(`${caller} refused`),
    );
  const guesses = Array.from({ length: 150 }, (_, at) => check(`${at}`, "guesser"));
  await Promise.all([check("a", "ann"), check("b", "bob")]);
  const done = ended.filter((caller) => !caller.endsWith("refused"));
  expect(done.indexOf("ann")).toBeLessThan(4);
  expect(done.indexOf("bob")).toBeLessThan(5);
  await Promise.all(guesses);
  expect(ended.filter((caller) => caller === "guesser")).toHaveLength(98);
});

test("concurrent checks are each verified against their own hash", async () => {
  const passwords = new Passwords();
  const [one, other] = [cheapHash("one"), cheapHash("other")];
  for (let time = 0; time < 2; time += 1) {
    const checks = [
      passwords.verify("one", one, "ann"),
      // The user has changed her password in the meantime.
      passwords.verify("one", other, "ann"),
      passwords.verify("other", other, "ann"),
      passwords.verify("other", one, "bob"),
    ];
    const [oldBeforeChange, oldAfterChange, newAfterChange, hersForBob] = await Promise.all(checks);
    expect({ oldBeforeChange, oldAfterChange, newAfterChange, hersForBob }, `time ${time}`).toEqual({
      oldBeforeChange: true,
      oldAfterChange: false,
      newAfterChange: true,
      hersForBob: false,
    });
  }
});

test("a full queue accepts cached passwords and rejects others, even for unknown users", async () => {
  const passwords = new Passwords();
  const [right, other] = [cheapHash("right"), cheapHash("other")];
  expect(await passwords.verify("right", right, "ann")).toBe(true);
  const waiting = Array.from({ length: 100 }, (_, at) => passwords.verify(`${at}`, other, "bob"));
  const outcomes = await Promise.allSettled([
    passwords.verify("right", right, "ann"),
    passwords.verify("late", other, "bob"),
    passwords.verify("late", undefined, "nobody"),
  ]);
  expect(outcomes.map(({ status }) => status)).toEqual(["fulfilled", "rejected", "rejected"]);
  await Promise.all(waiting);
  expect(await passwords.verify("late", other, "bob")).toBe(false);
});

test("a cached password does not validate other passwords or a replaced hash", async () => {
  const passwords = new Passwords();
  const [old, renewed] = [cheapHash("old"), cheapHash("new")];
  const checks = [
    ["old", old, true],
    ["wrong", old, false],
    ["wrong", old, false],
    ["old", renewed, false],
    ["old", old, true],
  ] as const;
  for (const [at, [password, kept, isValid]] of checks.entries()) {
    expect(await passwords.verify(password, kept, "ann"), `check ${at}`).toBe(isValid);
  }
});

test("at most 1,000 verified passwords are cached", async () => {
  const passwords = new Passwords();
  const check = (number: number) => passwords.verify(`${number}`, cheapHash(`${number}`), "ann");
  for (let number = 0; number <= 1_000; number += 1) await check(number);
  // Only cached passwords bypass the queue.
  const waiting = Array.from({ length: 100 }, (_, at) => check(2_000 + at));
  expect(await Promise.allSettled([check(0), check(1_000)])).toMatchObject([
    { status: "rejected" },
    { value: true },
  ]);
  await Promise.all(waiting);
});

test("checks are shared only per user name, so timing does not reveal equal or missing hashes", async () => {
  const passwords = new Passwords();
  const kept = cheapHash("right");
  const waiting = Array.from({ length: 100 }, (_, at) =>
    passwords.verify("wrong", kept, `user ${at}`, "guesser"),
  );
  await expect(passwords.verify("wrong", kept, "one more", "guesser")).rejects.toMatchObject({
    code: "inboxFull",
  });
  // Hashing a new password uses the same queue.
  await expect(passwords.hash("new", "guesser")).rejects.toMatchObject({ code: "inboxFull" });
  expect(new Set(await Promise.all(waiting))).toEqual(new Set([false]));
});
