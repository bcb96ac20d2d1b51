// Tests how a session connects to a name with several addresses. The test decides when each TCP handshake begins.

import dns from "node:dns";
import { type LookupFunction, Socket } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { transportLimits } from "../../../src/raft/transport/limits.js";
import { expectSoon } from "../../raft/transport/support/waiting.js";
import { failureOf } from "../../support/failure.js";
import { scriptedServer, sessionWithManualClock } from "../support/scripted-server.js";

/** Only the first of these has a server. */
const [SERVED, UNUSED, ALSO_UNUSED] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
let names = 0;

/** Dials a new name with these addresses. Their attempts stay silent until `arrive` is called. */
async function dial(...addresses: readonly string[]) {
  const { port } = await scriptedServer();
  const found = addresses.map((address) => ({ address, family: address.includes(":") ? 6 : 4 }));
  const lookups = vi
    .spyOn(dns, "lookup")
    .mockImplementation((...given: unknown[]) =>
      (given.at(-1) as (...result: unknown[]) => void)(null, found),
    );
  const attempts = new Map<string, { readonly socket: Socket; readonly begin: () => void }>();
  const { connect } = Socket.prototype;
  const connects = vi.spyOn(Socket.prototype, "connect").mockImplementation(function (
    this: Socket,
    ...given
  ) {
    const [options]: unknown[] = given.flat();
    const { lookup } = options as { readonly lookup: LookupFunction };
    const held: LookupFunction = (name, how, done) =>
      lookup(name, how, (...result) => {
        const [, first] = result;
        const address = typeof first === "string" ? first : (first[0]?.address ?? "");
        attempts.set(address, { socket: this, begin: () => done(...result) });
      });
    return Reflect.apply(connect, this, [Object.assign({}, options, { lookup: held })]);
  });
  onTestFinished(() => {
    lookups.mockRestore();
    connects.mockRestore();
  });
  names += 1;
  const authority = `http://node-${names}.invalid:${port}`;
  const { clock, session } = sessionWithManualClock(port, { authority, limits: transportLimits({}) });
  const connected = session.maxStreams();
  connected.catch(() => {});
  await expectSoon(clock, () => attempts.size).toBe(1);
  return {
    clock,
    session,
    connected,
    tried: (): string[] => [...attempts.keys()],
    open: (): string[] =>
      [...attempts].filter(([, { socket }]) => !socket.destroyed).map(([address]) => address),
    arrive: (address: string): void => attempts.get(address)?.begin(),
  };
}

test("a slow first address connects after the second has refused", async () => {
  const { clock, connected, open, arrive } = await dial(SERVED, UNUSED);
  await clock.advance(250);
  arrive(UNUSED);
  await expectSoon(clock, open).toEqual([SERVED]);
  await clock.advance(700);
  arrive(SERVED);
  expect(await connected).toBe(100);
});

test("a silent first address delays the second by 250 ms, and is closed when that connects", async () => {
  const { clock, connected, tried, open, arrive } = await dial(UNUSED, SERVED, ALSO_UNUSED);
  await clock.advance(249);
  expect(tried()).toEqual([UNUSED]);
  await clock.advance(1);
  arrive(SERVED);
  expect(await connected).toBe(100);
  await clock.advance(500);
  await expectSoon(clock, open).toEqual([SERVED]);
});

test("a refusal starts the next attempt at once, and the error names every address", async () => {
  const { clock, connected, tried, arrive } = await dial(UNUSED, ALSO_UNUSED);
  arrive(UNUSED);
  await expectSoon(clock, tried).toEqual([UNUSED, ALSO_UNUSED]);
  arrive(ALSO_UNUSED);
  expect(await failureOf(connected)).toMatchObject({
    failure: "refused",
    message: expect.stringMatching(/ECONNREFUSED 127\.0\.0\.2.*ECONNREFUSED 127\.0\.0\.3/),
    cause: { code: "ECONNREFUSED" },
  });
  expect(clock.timerCount).toBe(0);
});

test("calls fail after a second, but a later address still has its own second", async () => {
  const { clock, session, connected, arrive } = await dial(UNUSED, SERVED);
  await clock.advance(1_000);
  expect(await failureOf(connected)).toMatchObject({ failure: "frozen" });
  await clock.advance(249);
  arrive(SERVED);
  await expectSoon(clock, () => session.state).toBe("ready");
});

test("attempts alternate between IPv6 and IPv4", async () => {
  const { clock, tried } = await dial("::1", "::ffff:127.0.0.2", UNUSED, ALSO_UNUSED);
  await clock.advance(750);
  expect(tried()).toEqual(["::1", UNUSED, "::ffff:127.0.0.2", ALSO_UNUSED]);
});

test.each(["time", "close"])("no attempt or timer is left when a race is ended by: %s", async (event) => {
  const { clock, session, open } = await dial(UNUSED, ALSO_UNUSED, SERVED);
  await clock.advance(250);
  await Promise.all([event === "close" && session.close(), clock.advance(2_000)]);
  await expectSoon(clock, open).toEqual([]);
  expect(clock.timerCount).toBe(0);
});
