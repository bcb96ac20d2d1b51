// Tests where calls run and when they are retried. The node is a fake whose leadership the test controls; the other nodes are
// real HTTP/2 servers.

import { Code, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect";
import { describe, expect, test, vi } from "vitest";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { ERROR_TABLE, errorDetail, toConnectError } from "../../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { type RaftNodeErrorCode, SERVICE_REASONS } from "../../../../src/raft/runtime/outcomes.js";
import { FORWARDED_HEADER, type LeaderOperation } from "../../../../src/server/services/leader/forwarding.js";
import { LeaderCalls, type LeaderCallsOptions } from "../../../../src/server/services/leader/leader-calls.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { outcomeOf, serve } from "../../../support/calls.js";
import { dialerOf } from "../../../support/client.js";
import { contextOf, FakeNode } from "../fakes.js";

function setUp(options: Partial<LeaderCallsOptions> = {}) {
  const node = new FakeNode();
  const dialer = dialerOf();
  const calls = new LeaderCalls({ node, dialer, clock: systemClock, random: () => 0, ...options });
  return { node, calls, dialer };
}

const FORWARDED = { requestHeader: { [FORWARDED_HEADER]: "2" } };

/** Creates an operation that runs `here` locally, or calls KvService.set when it is forwarded. */
function operation(here: () => Promise<string> | string): LeaderOperation<string> {
  return {
    here: async () => here(),
    there: async (transport, options) => {
      const { revision } = await createClient(KvService, transport).set({ key: "k" }, options);
      return `there, revision ${revision}`;
    },
  };
}

const WRITE = operation(() => "here");

/** Starts another node whose `set` runs one of `steps` per call, and succeeds once they are used up. */
async function otherNode(steps: readonly (() => unknown)[] = []) {
  const seen: Headers[] = [];
  const routes = (router: ConnectRouter) => {
    router.service(KvService, {
      set: async (_, { requestHeader }) => {
        const step = steps[seen.length];
        seen.push(requestHeader);
        await step?.();
        return { revision: 5n };
      },
    });
  };
  return { seen, ...(await serve(routes)) };
}

describe.each([
  ["were changed", 1n],
  ["were enabled", undefined],
])("a call that was authorized before permissions %s", (_, before) => {
  /** Sets up permissions that change while the node catches up. */
  function changing() {
    let revision: bigint | undefined = before;
    const { node, calls } = setUp({ rulesRevision: () => revision });
    const change = () => {
      revision = 2n;
      return 1n;
    };
    node.lead(1n);
    node.reads = [change];
    return { node, calls, change };
  }
  const refusal = {
    rawMessage: "permissions were changed during the call: retry the call",
    code: Code.Unavailable,
  };
  const written = operation(() => "written");

  test("is rejected if it is a read", async () => {
    const { calls } = changing();
    const read = () => calls.read(contextOf(), {}, () => "read");
    await expect(read()).rejects.toMatchObject(refusal);
    expect(await read()).toBe("read");
  });

  test("is not written by a new leader", async () => {
    const { calls } = changing();
    const write = () => calls.write(contextOf(), written);
    await expect(write()).rejects.toMatchObject(refusal);
    expect(await write()).toBe("written");
  });

  test("is not written by a leader that had caught up in an earlier term", async () => {
    const { node, calls, change } = changing();
    node.reads = [];
    expect(await calls.write(contextOf(), written)).toBe("written");
    let attempts = 0;
    const interrupted = operation(() => {
      attempts += 1;
      if (attempts > 1) return "written";
      node.lead(2n);
      node.lead(1n);
      node.reads = [change];
      throw new RaftNodeError("proposalDropped", "another node leads");
    });
    await expect(calls.write(contextOf(), interrupted)).rejects.toMatchObject(refusal);
    expect(attempts).toBe(1);
  });

  test("is not written by a leader that was deposed and re-elected while it caught up", async () => {
    const { node, calls, change } = changing();
    const reelect = () => {
      node.lead(2n);
      node.lead(1n);
      return 1n;
    };
    node.reads = [reelect, change];
    await expect(calls.write(contextOf(), written)).rejects.toMatchObject(refusal);
  });
});

test("a leader that cannot catch up in time writes nothing, but can still transfer leadership", async () => {
  const { node, calls } = setUp({ rulesRevision: () => undefined });
  node.lead(1n);
  const late = () => {
    throw new RaftNodeError("deadlineExceeded", "the node has not caught up");
  };
  node.reads = [late];
  const written = operation(() => "written");
  expect(await calls.write(contextOf(), { ...written, needsNoState: true })).toBe("written");
  expect(await outcomeOf(calls.write(contextOf(FORWARDED), written))).toBe("noLeader");
});

/** Returns a step that throws an error as another node would. */
function failsWith(code: RaftNodeErrorCode, leaderAddress?: string): () => never {
  return () => {
    throw toConnectError(new RaftNodeError(code, `failed with ${code}`), "write", {
      leaderId: undefined,
      leaderAddress,
    });
  };
}

describe("a write", () => {
  test("is forwarded once, marked as forwarded and with the remaining deadline", async () => {
    const { node, calls } = setUp();
    const leader = await otherNode();
    node.lead(2n, leader.address);
    expect(await calls.write(contextOf({ timeoutMs: 3_000 }), WRITE)).toBe("there, revision 5");
    expect(leader.seen.map((headers) => headers.get(FORWARDED_HEADER))).toEqual(["1"]);
    expect(Number(leader.seen[0]?.get("connect-timeout-ms"))).toBeLessThanOrEqual(2_900);
  });

  test("is refused at once by a node without a cluster, as is a linearizable read", async () => {
    const { node, calls } = setUp();
    node.isMember = false;
    const reasons = [
      outcomeOf(calls.write(contextOf(), WRITE)),
      outcomeOf(calls.read(contextOf(), {}, () => undefined)),
    ];
    expect(await Promise.all(reasons)).toEqual(["notMember", "notMember"]);
    expect(node.listeners.size).toBe(0);
    // A joining node learns of a leader before it knows that it is a member.
    const leader = await otherNode();
    node.lead(2n, leader.address);
    expect(await calls.write(contextOf(), WRITE)).toBe("there, revision 5");
  });

  test("fails shortly before its client's deadline if there is no leader", async () => {
    const { calls } = setUp();
    const error = await calls.write(contextOf({ timeoutMs: 200 }), WRITE).catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(ConnectError);
    expect(error).toMatchObject({
      code: Code.Unavailable,
      rawMessage: expect.stringMatching(/^no leader accepted the call within \d+ ms: no leader is known$/),
    });
    expect(errorDetail(error)?.reason).toBe("noLeader");
  });

  test("is retried when the connection to the leader was refused", async () => {
    const { node, calls } = setUp();
    const gone = await otherNode();
    await gone.listener.close();
    node.lead(2n, gone.address);
    const written = calls.write(contextOf(), WRITE);
    await expect.poll(() => node.listeners.size).toBe(1);
    node.lead(1n);
    expect(await written).toBe("here");
  });

  test("has an unknown outcome and is not retried when its connection breaks", async () => {
    const { node, calls } = setUp();
    let disconnect = () => {};
    const leader = await otherNode([() => new Promise<void>(() => disconnect())]);
    disconnect = () => void leader.listener.close();
    node.lead(2n, leader.address);
    expect(await outcomeOf(calls.write(contextOf(), WRITE))).toBe("outcomeUnknown");
    expect(leader.seen.length).toBe(1);
  });

  describe("to a frozen leader that has been replaced", () => {
    /** Forwards a write to a leader that accepts it and never responds. */
    async function frozen(repeatable: boolean) {
      const { node, calls } = setUp();
      const leader = await otherNode([() => new Promise<void>(() => {})]);
      node.lead(2n, leader.address);
      const write = { ...WRITE, repeatable };
      const written = calls.write(contextOf({ timeoutMs: 20_000 }), write);
      written.catch(() => undefined);
      await expect.poll(() => leader.seen.length).toBe(1);
      return { node, written, leader };
    }

    test("continues on the new leader if it is repeatable", async () => {
      const { node, written } = await frozen(true);
      const next = await otherNode();
      node.lead(undefined);
      node.lead(3n, next.address);
      expect(await written).toBe("there, revision 5");
      expect(node.listeners.size).toBe(0);
    });
  });

  test("is retried after a broken connection if it is repeatable", async () => {
    const { node, calls } = setUp();
    let disconnect = () => {};
    const leader = await otherNode([() => new Promise<void>(() => disconnect())]);
    disconnect = () => {
      void leader.listener.close();
      node.lead(1n);
    };
    node.lead(2n, leader.address);
    const write = { ...WRITE, repeatable: true };
    expect(await calls.write(contextOf(), write)).toBe("here");
  });

  test("fails as unsupported if the leader does not serve the method", async () => {
    const { node, calls } = setUp();
    const leader = await otherNode([
      () => {
        throw new ConnectError("not implemented", Code.Unimplemented);
      },
    ]);
    node.lead(2n, leader.address);
    const written = calls.write(contextOf(), WRITE);
    expect(await outcomeOf(written)).toBe("unsupported");
  });

  test("is retried after transient errors only, locally and when forwarded", async () => {
    for (const [reason, { passes }] of Object.entries(ERROR_TABLE)) {
      if (reason === "internal" || SERVICE_REASONS.some((known) => known === reason)) continue;
      const code = reason as RaftNodeErrorCode;
      const local = setUp();
      local.node.lead(1n);
      let attempts = 0;
      const here = () => {
        attempts += 1;
        if (attempts === 1) throw new RaftNodeError(code, "first attempt");
        return "here";
      };
      const outcome = await local.calls.write(contextOf(), operation(here)).catch(() => "failed");
      expect([reason, outcome, attempts]).toEqual([reason, ...(passes ? ["here", 2] : ["failed", 1])]);

      const remote = setUp();
      const leader = await otherNode([failsWith(code)]);
      remote.node.lead(2n, leader.address);
      const response = await remote.calls.write(contextOf(), WRITE).catch(() => "failed");
      const expected = passes ? ["there, revision 5", 2] : ["failed", 1];
      expect([reason, response, leader.seen.length]).toEqual([reason, ...expected]);
    }
  });

  test.each([
    ["backpressure", new RaftNodeError("proposalDropped", "too much", { reason: "uncommittedLimit" })],
    ["the stop of its own node", new RaftNodeError("nodeStopped", "stopped", { outcome: "notApplied" })],
    ["the loss of its own node's entry", new RaftNodeError("outcomeUnknown", "leadership was lost")],
    ["the error of another server", new ConnectError("from a proxy", Code.Unavailable)],
  ])("is not retried after %s", async (_, error) => {
    const { node, calls } = setUp();
    node.lead(1n);
    const here = vi.fn(() => Promise.reject(error));
    await expect(calls.write(contextOf(), { ...operation(here), repeatable: true })).rejects.toThrow();
    expect(here).toHaveBeenCalledOnce();
  });

  test("is refused at once when too many calls are waiting for a leader", async () => {
    const { node, calls } = setUp({ maxWaiting: 1, random: () => 0.999 });
    const first = calls.write(contextOf(), WRITE);
    await expect.poll(() => node.listeners.size).toBe(1);
    expect(await outcomeOf(calls.write(contextOf(), WRITE))).toBe("inboxFull");
    node.lead(1n);
    expect(await first).toBe("here");
  });
});

describe("the cause of a cancellation", () => {
  const hanging = operation(() => Promise.reject(new RaftNodeError("aborted", "the signal fired")));

  test.each([
    ["client cancellation", new ConnectError("gone", Code.Canceled), "aborted"],
    ["the client's deadline", new ConnectError("late", Code.DeadlineExceeded), "deadlineExceeded"],
    ["node shutdown", new ConnectError("stopping", Code.Unavailable), "nodeStopped"],
  ])("%s is reported with its own reason", async (_, cause, reason) => {
    const { node, calls } = setUp();
    node.lead(1n);
    const controller = new AbortController();
    controller.abort(cause);
    expect(await outcomeOf(calls.write(contextOf({ requestSignal: controller.signal }), hanging))).toBe(
      reason,
    );
  });
});

describe("a read", () => {
  test("asks for an index again after leadership was lost", async () => {
    const { node, calls } = setUp();
    const fails = (code: RaftNodeErrorCode) => () => {
      throw new RaftNodeError(code, "not now");
    };
    node.reads = [fails("readDropped"), fails("noLeader"), () => 9n];
    await calls.read(contextOf(), {}, () => undefined);
    expect(node.reads).toEqual([]);
  });
});

describe("a graceful shutdown", () => {
  test("refuses new calls as not applied, and waits for calls in flight", async () => {
    const { node, calls } = setUp();
    node.lead(1n);
    let finish = () => {};
    const slow = calls.write(
      contextOf(),
      operation(() => new Promise((resolve) => (finish = () => resolve("done")))),
    );
    let drained = false;
    const draining = calls.drain(10_000).then(() => {
      drained = true;
    });
    expect(await outcomeOf(calls.write(contextOf(), WRITE))).toBe("shuttingDown");
    expect(await outcomeOf(calls.read(contextOf(), {}, () => undefined))).toBe("shuttingDown");
    expect(drained).toBe(false);
    finish();
    expect(await slow).toBe("done");
    await draining;
  });
});

test("forwarded calls are counted by node and RPC, and their failures by class", async () => {
  const other = await otherNode([failsWith("noSpace")]);
  const { node, calls, dialer } = setUp();
  node.leaderAddress = other.address;

  await calls.write(contextOf(), WRITE).catch(() => {});
  await calls.write(contextOf(), WRITE);
  const [counted, ...more] = dialer.metrics();
  expect(more).toEqual([]);
  expect(counted).toMatchObject({
    address: other.address,
    rpc: "Set",
    calls: 2,
    failures: { rejected: 1 },
    inFlight: 0,
    duration: { count: 1 },
  });
});
