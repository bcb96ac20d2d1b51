// Tests the resolver with a name server that responds when the test tells it to.

import dns from "node:dns";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { Resolver } from "../../../src/rpc/sessions/resolver.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";

function setUp() {
  const clock = new ManualClock();
  const resolver = new Resolver(clock);
  const inFlight: { readonly host: string; readonly done: (...result: unknown[]) => void }[] = [];
  const lookup = vi.spyOn(dns, "lookup").mockImplementation((...parameters: unknown[]) => {
    inFlight.push({ host: String(parameters[0]), done: parameters.at(-1) as () => void });
  });
  onTestFinished(() => lookup.mockRestore());
  const outcomes: string[] = [];
  const ask = async (host: string): Promise<void> => {
    void resolver.resolve(host).then(
      (addresses) => outcomes.push(addresses.map(({ address }) => address).join(" ")),
      (error: Error) => outcomes.push(error.message),
    );
    await clock.settle();
  };
  /** @param result addresses, or the code of an error */
  const respond = async (host: string, result: string): Promise<void> => {
    const [{ done } = expect.unreachable(`${host} is not looked up`)] = inFlight.splice(
      inFlight.findIndex((each) => each.host === host),
      1,
    );
    const addresses = result.split(" ").map((address) => ({ address, family: 4 }));
    done(result.startsWith("E") ? Object.assign(new Error(result), { code: result }) : null, addresses);
    await clock.settle();
  };
  const lookUp = async (host: string, result: string, delayMs = 0): Promise<string | undefined> => {
    await ask(host);
    await clock.advance(delayMs);
    await respond(host, result);
    return outcomes.pop();
  };
  return { clock, resolver, outcomes, ask, respond, lookUp, hosts: () => inFlight.map(({ host }) => host) };
}

describe("the resolver", () => {
  it("prefers a new result to the last one", async () => {
    const { lookUp } = setUp();
    await lookUp("a", "192.0.2.1");
    expect(await lookUp("a", "192.0.2.2", 200)).toBe("192.0.2.2");
  });

  it("fails at the deadline, starts no second lookup, and keeps the late result", async () => {
    const { clock, outcomes, ask, respond, lookUp, hosts } = setUp();
    for (const _ of [1, 2, 3]) {
      await ask("a");
      await clock.advance(1_500);
    }
    expect(outcomes).toEqual(new Array(3).fill("the lookup of a has not finished within 2000 ms"));
    expect(hosts()).toEqual(["a"]);
    await respond("a", "192.0.2.1");
    expect(await lookUp("a", "192.0.2.2", 300)).toBe("192.0.2.1");
    expect(clock.timerCount).toBe(0);
  });

  it.each([
    { code: "EAI_AGAIN", afterMinute: "192.0.2.1" },
    { code: "ENOTFOUND", afterMinute: "ENOTFOUND" },
  ])("uses the last good address after $code, and a minute later gives $afterMinute", async (row) => {
    const { clock, lookUp } = setUp();
    expect(await lookUp("a", row.code)).toBe(row.code);
    await lookUp("a", "192.0.2.1");
    await clock.advance(3_600_000);
    expect(await lookUp("a", row.code)).toBe("192.0.2.1");
    await clock.advance(60_000);
    expect(await lookUp("a", row.code)).toBe(row.afterMinute);
  });

  it("looks a slow name up while the lookup of another one hangs", async () => {
    const { ask, lookUp, hosts } = setUp();
    for (const host of ["dead", "slow"]) await lookUp(host, "EAI_AGAIN", 5_000);
    for (const host of ["dead", "slow"]) await ask(host);
    expect(hosts()).toEqual(["dead", "slow"]);
  });

  it("puts an address last that has led to the wrong party", async () => {
    const { resolver, lookUp } = setUp();
    resolver.suspect("a", "192.0.2.1");
    expect(await lookUp("a", "192.0.2.1 192.0.2.2")).toBe("192.0.2.2 192.0.2.1");
    expect(await lookUp("a", "192.0.2.1")).toBe("192.0.2.1");
  });

  it("tries each address in turn while they lead to the wrong party", async () => {
    const { resolver, lookUp } = setUp();
    for (const expected of ["::1", "::2", "::3", "::1", "::2"]) {
      expect((await lookUp("a", "::1 ::2 ::3"))?.split(" ")[0]).toBe(expected);
      resolver.suspect("a", expected);
    }
  });

  it("moves only connections that are older than the proof of another address", async () => {
    const { resolver, lookUp } = setUp();
    await lookUp("a", "::1 ::2");
    const before = resolver.proofOf("a");
    resolver.prove("a", "::2");
    expect(resolver.hasMoved("a", "::1", before)).toBe(true);
    expect(resolver.hasMoved("a", "::2", before)).toBe(false);
    expect(resolver.hasMoved("a", "::1", resolver.proofOf("a"))).toBe(false);
  });

  it("rechecks a name at most once a second", async () => {
    const { clock, resolver, lookUp, hosts } = setUp();
    await lookUp("a", "192.0.2.1");
    resolver.recheck("a");
    expect(hosts()).toEqual([]);
    await clock.advance(1_000);
    resolver.recheck("a");
    expect(hosts()).toEqual(["a"]);
  });
});
