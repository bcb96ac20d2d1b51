// A dialler keeps the most recently used nodes, checked against a simple list, and knows which calls were never sent. No call is
// made, so nothing connects.

import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { type FailureClass, TransportError } from "../../src/rpc/transport-errors.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { propertyRuns } from "../support/property.js";

const MAX_SESSIONS = 3;
const ADDRESSES = [1, 2, 3, 4, 5].map((number) => `127.0.0.1:700${number}`);

test("a dialler keeps the most recently dialled nodes, with dial or dialAnew", async () => {
  const dial = fc.record({ address: fc.constantFrom(...ADDRESSES), isAnew: fc.boolean() });
  const property = fc.property(fc.array(dial, { maxLength: 40 }), async (dials) => {
    const clock = new ManualClock();
    const dialer = new ConnectDialer({ clock, maxSessions: MAX_SESSIONS });
    /** Ordered from least to most recently used. */
    let kept: { readonly address: string; readonly transport: Transport }[] = [];
    const seen = new Set<Transport>();
    for (const { address, isAnew } of dials) {
      const transport = isAnew ? dialer.dialAnew(address) : dialer.dial(address);
      const known = kept.find((each) => each.address === address);
      if (known === undefined) expect(seen.has(transport)).toBe(false);
      else expect(transport).toBe(known.transport);
      seen.add(transport);
      kept = [...kept.filter((each) => each !== known), { address, transport }].slice(-MAX_SESSIONS);
    }
    await dialer.close();
    for (const address of ADDRESSES) expect(() => dialer.dial(address)).toThrow("were closed");
    expect(clock.timerCount).toBe(0);
  });
  await fc.assert(property, propertyRuns(100));
});

test("only a call that failed locally before delivery counts as never sent", () => {
  const dialer = new ConnectDialer();
  const expected: Readonly<Record<FailureClass, boolean>> = {
    refused: true,
    closing: true,
    killed: false,
    reset: false,
    frozen: false,
    deadline: false,
    tooLarge: false,
    busy: false,
    rejected: false,
    stopped: false,
  };
  for (const [failure, isCertain] of Object.entries(expected)) {
    const seen = new TransportError(failure as FailureClass, "the original failure");
    const wrapped = new ConnectError("wrapped", Code.Unavailable, undefined, undefined, seen);
    expect([dialer.neverSent(seen), dialer.neverSent(wrapped)], failure).toEqual([isCertain, isCertain]);
  }
  const refused = Object.assign(new Error("connect ECONNREFUSED"), { code: "ECONNREFUSED" });
  expect(dialer.neverSent(refused)).toBe(true);
  // This error comes from the responder, perhaps a proxy or another node reporting on its own call.
  const word = new ConnectError("try again", Code.Unavailable);
  const passedOn = new ConnectError("wrapped", Code.Unavailable, undefined, undefined, word);
  for (const error of [word, passedOn, new Error("anything"), "anything", undefined]) {
    expect(dialer.neverSent(error)).toBe(false);
  }
});
