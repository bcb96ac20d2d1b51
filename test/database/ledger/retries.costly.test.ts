// Retries with an idempotency key: by other releases, after failures, and of handlers that send several commands.

import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { retry } from "../../../examples/retry.js";
import { encodeCommand } from "../../../src/database/ledger/entry-format.js";
import { fingerprintOfInput } from "../../../src/database/ledger/fingerprint.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../../src/raft/runtime/outcomes.js";
import { commandOptions } from "../../../src/server/services/command-options.js";
import { testCluster } from "../../../src/testing.js";
import { propertyRuns } from "../../support/property.js";
import { type DefineList, LIST_KINDS, listInMemory } from "../kinds.js";
import { copyState, standalone } from "../support.js";

const KEY = { idempotencyKey: "k" };

function paymentsOf(define: DefineList, input: z.ZodType = z.unknown()) {
  return define({ pay: { input, apply: (paid, item) => paid.push(item) } });
}

/** Returns the options for one run of a service handler. */
function optionsOfRun() {
  return commandOptions({
    signal: new AbortController().signal,
    timeoutMs: () => undefined,
    requestHeader: new Headers({ "idempotency-key": "batch" }),
  });
}

const withoutLeader = () => Promise.reject(new RaftNodeError("noLeader", "there is no leader"));

const euros = z.object({ euros: z.number() });
let serial = 0;

const toCents = z.number().transform((amount) => 100 * amount);

describe.each(LIST_KINDS)("in %s", (_, define) => {
  const payments = (input?: z.ZodType) => paymentsOf(define, input);
  const start = (input: z.ZodType) =>
    testCluster({ machine: define({ pay: { input, apply: (_, item) => item } }), size: 1 });

  test.each<[string, z.ZodType]>([
    ["transforms the input", euros.transform(({ euros }) => ({ cents: euros * 100 }))],
    ["has a default that changes", euros.extend({ id: z.number().default(() => serial++) })],
    ["refuses the input", z.object({ euros: z.number().max(1) })],
  ])("a retry gets the first result from a release whose schema %s", async (_, schema) => {
    const [old, next] = [await standalone(payments(euros)), await standalone(payments(schema))];
    await old.commands.pay({ euros: 5 }, KEY);
    await copyState(old.stateMachine, next.stateMachine);
    expect(await next.commands.pay({ euros: 5 }, KEY)).toBe(1);
    await expect(next.commands.pay({ euros: 6 }, KEY)).rejects.toMatchObject({
      code: "invalidArgument",
      outcome: "unknown",
      mayBeApplied: false,
    });
    expect(await next.queries.items()).toEqual([{ euros: 5 }]);
  });

  test.each<[z.ZodType, unknown, unknown]>([
    [toCents, 1, 100],
    [toCents, 100, 1],
    [z.object({ amount: toCents }), { amount: 1 }, { amount: 100 }],
    [z.object({ amount: toCents }), { amount: 100 }, { amount: 1 }],
    [z.unknown().transform((value) => (value === undefined ? 1 : undefined)), 1, undefined],
  ])(
    "a key is refused for an input that only equals the other's parsed form (case %#)",
    async (schema, first, second) => {
      await using cluster = await start(schema);
      const { pay } = cluster.node(1).commands;
      const result = await pay(first, KEY);
      await expect(pay(second, KEY)).rejects.toMatchObject({ code: "invalidArgument" });
      expect(await pay(first, KEY)).toEqual(result);
    },
  );

  test("a retry may spell out a default", async () => {
    await using cluster = await start(euros.extend({ fee: z.number().default(2) }));
    const { pay } = cluster.node(1).commands;
    expect(await pay({ euros: 1 }, KEY)).toEqual(await pay({ euros: 1, fee: 2 }, KEY));
  });

  test("a failure says that nothing was applied only if the ledger lacks the key", async () => {
    const { commands, world } = await standalone(payments());
    await commands.pay("ann", KEY);
    world.write = () => Promise.reject(new RaftNodeError("noSpace", "the disk is full"));
    expect(await commands.pay("ann", KEY)).toBe(1);
    const unused = { idempotencyKey: "unused" };
    await expect(commands.pay("bob", unused)).rejects.toMatchObject({
      code: "noSpace",
      outcome: "notApplied",
    });
    world.confirmRead = withoutLeader;
    await expect(commands.pay("ann", KEY)).rejects.toMatchObject({
      code: "noSpace",
      outcome: "unknown",
      mayBeApplied: false,
    });
  });

  test("a handler that runs again pays each item once, whichever commands have failed", async () => {
    const fates = fc.array(fc.constantFrom("applied", "refused", "unanswered"), { maxLength: 12 });
    const items = fc.array(fc.constantFrom("ann", "bob", "cyd"), { maxLength: 5 });
    // The input of a database travels to the leader's schema, so it must be plain data.
    const plainness = payments().isDatabase ? fc.constant(true) : fc.boolean();
    const property = fc.property(
      items,
      fates,
      fc.boolean(),
      plainness,
      async (names, plan, retries, isPlain) => {
        const { commands, queries, world } = await standalone(payments(z.coerce.string()));
        const pending = [...plan];
        world.write = async (data) => {
          const fate = pending.shift() ?? "applied";
          const response = fate === "refused" ? undefined : await world.apply(data);
          if (response !== undefined && fate === "applied") return response;
          throw new RaftNodeError("deadlineExceeded", "no response");
        };
        const run = async (): Promise<void> => {
          const options = optionsOfRun();
          for (const name of names) {
            const pay = () => commands.pay(isPlain ? name : new String(name), options);
            await pay().catch(() => (retries ? pay().catch(() => {}) : undefined));
          }
        };
        await run();
        await run();
        pending.length = 0;
        await run();
        expect((await queries.items()).toSorted()).toEqual(names.toSorted());
      },
    );
    await fc.assert(property, propertyRuns(60));
  });

  test("a handler may change an input once it has passed it to a command", async () => {
    const { commands, queries } = await standalone(payments());
    // Commands that wait for the group's setup may be overtaken.
    await commands.pay("first");
    const item = { name: "" };
    const names = [..."aabcb"];
    for (const options of [optionsOfRun(), optionsOfRun()])
      await Promise.all(names.map((name) => commands.pay(Object.assign(item, { name }), options)));
    expect(await queries.items()).toEqual(["first", ...names.map((name) => ({ name }))]);
  });

  test("a repeated command that was cancelled is applied once by its retry", async () => {
    const { commands, queries } = await standalone(payments());
    for (const options of [optionsOfRun(), optionsOfRun()]) {
      await commands.pay("ann", options);
      const cancelled = commands.pay("ann", { ...options, signal: AbortSignal.abort() });
      await expect(cancelled).rejects.toMatchObject({ code: "aborted", outcome: "unknown" });
      await commands.pay("ann", options);
    }
    expect(await queries.items()).toEqual(["ann", "ann"]);
  });

  test("the retry loop of the manual applies a command once although responses are lost", async () => {
    const { commands, queries, world, log } = await standalone(payments());
    world.write = async (data) => {
      const response = await world.apply(data);
      if (log.length < 3) throw new RaftNodeError("deadlineExceeded", "no response");
      return response;
    };
    expect(await retry((options) => commands.pay("ann", options), 0)).toBe(1);
    expect(await queries.items()).toEqual(["ann"]);
  });
});

test("a retry matches a key for which an earlier version has hashed the parsed input", async () => {
  const schema = z.looseObject({ currency: z.string().default("EUR") });
  const { commands, world } = await standalone(paymentsOf(listInMemory, schema));
  const parsed = { currency: "EUR", a: 1, b: 2 };
  const id = { session: "s".repeat(16), sequence: 1n, finishedBelow: 1n, knownRevision: 0n };
  await world.apply(
    encodeCommand(
      { ...id, fingerprint: fingerprintOfInput("pay", parsed) },
      0,
      "k",
      "pay",
      JSON.stringify(parsed),
    ),
  );
  expect(await commands.pay({ b: 2, a: 1 }, KEY)).toBe(1);
});

describe("the retry loop of the manual", () => {
  const IS_RETRIED: Record<RaftNodeErrorCode, boolean> = {
    noLeader: true,
    proposalDropped: true,
    readDropped: true,
    inboxFull: true,
    outcomeUnknown: true,
    deadlineExceeded: true,
    notLeader: false,
    aborted: false,
    nodeStopped: false,
    noSpace: false,
    tooLarge: false,
    invalidArgument: false,
    membershipRefused: false,
    notMember: false,
  };

  test.each(Object.entries(IS_RETRIED))("ends if every call fails with %s", async (code, isRetried) => {
    for (const outcome of ["notApplied", "unknown", "applied"] as const) {
      const error = new RaftNodeError(code as RaftNodeErrorCode, "failed", { outcome });
      const send = vi.fn(() => Promise.reject(error));
      await expect(retry(send, 0)).rejects.toBe(error);
      expect(send.mock.calls.length > 1).toBe(isRetried);
    }
  });
});
