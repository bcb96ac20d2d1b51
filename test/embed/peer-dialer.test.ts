// Which nodes a dialler keeps, which are those that were used last, as a plain list has them; and which calls it is sure of that they have
// done nothing. Nobody is called, so nothing is connected.

import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import fc from "fast-check";
import { expect, test } from "vitest";
import { ConnectDialer } from "../../src/embed/peer-dialer.js";
import { type FailureClass, TransportError } from "../../src/rpc/transport-errors.js";
import { ManualClock } from "../../src/testing/manual-clock.js";
import { propertyRuns } from "../support/property.js";

const MAX_SESSIONS = 3;
const ADDRESSES = [1, 2, 3, 4, 5].map((number) => `127.0.0.1:700${number}`);

test("a dialler keeps the nodes that were dialled last, however they were", async () => {
  const dial = fc.record({ address: fc.constantFrom(...ADDRESSES), isAnew: fc.boolean() });
  const property = fc.asyncProperty(fc.array(dial, { maxLength: 40 }), async (dials) => {
    const clock = new ManualClock();
    const dialer = new ConnectDialer({ clock, maxSessions: MAX_SESSIONS });
    /** The last one was used last. */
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

test("only a call that was seen to fail here, before anybody took it, was never sent", () => {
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
    const seen = new TransportError(failure as FailureClass, "as it was seen");
    const told = new ConnectError("told", Code.Unavailable, undefined, undefined, seen);
    expect([dialer.neverSent(seen), dialer.neverSent(told)], failure).toEqual([isCertain, isCertain]);
  }
  const refused = Object.assign(new Error("connect ECONNREFUSED"), { code: "ECONNREFUSED" });
  expect(dialer.neverSent(refused)).toBe(true);
  // The word of whoever answered, a proxy perhaps, or another node about a call of its own.
  const word = new ConnectError("try again", Code.Unavailable);
  const passedOn = new ConnectError("told", Code.Unavailable, undefined, undefined, word);
  for (const error of [word, passedOn, new Error("anything"), "anything", undefined]) {
    expect(dialer.neverSent(error)).toBe(false);
  }
});
