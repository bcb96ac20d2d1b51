// The store forgets the sessions of long-idle clients. The effect on a write depends on whether it may already have been applied.

import { ConnectError, createClient, createRouterTransport } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { PlacementError } from "../../../src/client/error.js";
import { ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { type ExistsRequest, KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { ERROR_TABLE, toConnectError } from "../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { KvSessions } from "../../../src/store/kv/metadata/kv-sessions.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { inTime, SIMULATED_TIMERS } from "../../support/simulated-time.js";
import { type Fault, FaultyNetwork } from "./faulty-network.js";

const OUTCOMES: readonly (readonly [Fault | undefined, readonly bigint[], unknown])[] = [
  [undefined, [1n, 2n], { revision: 9n }],
  ["refused", [1n, 2n], { revision: 9n }],
  ["lost", [1n, 1n], { reason: "sessionExpired", outcome: "unknown" }],
];

test.each(OUTCOMES)(
  "a write gets a new sequence only if it cannot have been applied: first fault %s",
  async (fault, numbers, outcome) => {
    const sent: bigint[] = [];
    const { code, outcome: reported } = ERROR_TABLE.sessionExpired;
    const value = { reason: "sessionExpired", outcome: reported };
    const node = createRouterTransport((router) =>
      router.service(KvService, {
        exists: () => ({ revision: 8n }),
        txn: () => ({ revision: 8n }),
        set: ({ writeId }) => {
          const sequence = writeId?.sequence ?? 0n;
          sent.push(sequence);
          const isKnown = sequence > 1n || (fault === "lost" && sent.length === 1);
          if (isKnown) return { revision: 9n };
          throw new ConnectError("forgotten", code, undefined, [{ desc: ErrorDetailSchema, value }]);
        },
      }),
    );
    const network = new FaultyNetwork(node);
    const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
    // The client learns the store's revision before it writes.
    await client.exists("a");
    let faults = fault === undefined ? [] : [fault];
    network.befall = () => {
      const [next] = faults;
      faults = [];
      return next;
    };
    expect(await client.set("a", "1").catch((error: unknown) => error)).toMatchObject(Object(outcome));
    expect(sent).toEqual(numbers);
    await client.close();
  },
);

const LOOKUPS: readonly (readonly [string, (request: ExistsRequest) => { revision: bigint }, number])[] = [
  [
    "a node that lets the client read only its own keys",
    ({ revisionOnly }) => (revisionOnly ? { revision: 8n } : denied()),
    1,
  ],
  ["an older node that denies the revision lookup", () => denied(), 2],
  ["a node that lags behind", () => ({ revision: 7n }), 2],
];

test.each(LOOKUPS)(
  "a client's first write succeeds despite expired sessions on %s",
  async (_, exists, attempts) => {
    let sent = 0;
    const node = createRouterTransport((router) =>
      router.service(KvService, {
        exists,
        // An empty transaction needs no permission, and the leader applies it.
        txn: ({ compare, success, failure }) =>
          compare.length + success.length + failure.length === 0 ? { revision: 8n } : denied(),
        set: ({ writeId }) => {
          sent += 1;
          if (writeId?.knownRevision === 8n) return { revision: 9n };
          throw toConnectError(new ServiceError("sessionExpired", "forgotten"), "write", NO_LEADER);
        },
      }),
    );
    const client = new PlacementClient({ endpoints: "node:1", dialer: new FaultyNetwork(node) });
    onTestFinished(() => client.close());
    expect(await client.set("a", "1")).toMatchObject({ revision: 9n });
    expect(sent).toBe(attempts);
  },
);

function denied(): never {
  throw toConnectError(new ServiceError("permissionDenied", "permission denied"), "read", NO_LEADER);
}

const FAULTS = [undefined, "refused", "lost"] as const;
const NO_LEADER = { leaderId: undefined, leaderAddress: undefined };

/**
 * Creates a leader that forgets a write's result as soon as it is applied, as if the client had a thousand other writes in
 * flight.
 */
function forgetfulLeader() {
  const sessions = new KvSessions({ maxResults: 1 });
  let applied = 0;
  const transport = createRouterTransport((router) =>
    router.service(KvService, {
      exists: () => ({ revision: 8n }),
      txn: () => ({ revision: 8n }),
      set: ({ writeId }) => {
        if (writeId === undefined) throw new Error("the write has no id");
        if (sessions.admit(writeId).kind === "expired") {
          throw toConnectError(new ServiceError("sessionExpired", "forgotten"), "write", NO_LEADER);
        }
        applied += 1;
        const later = { ...writeId, sequence: 1_000n };
        for (const id of [later, writeId]) sessions.record(id, 1n, 9n, new Uint8Array());
        return { revision: 9n };
      },
    }),
  );
  return { transport, applied: () => applied };
}

/** Creates a node that forwards every write to the leader. */
function follower(dialer: FaultyNetwork) {
  const node = {
    id: 2n,
    isLeader: false,
    leaderId: 1n,
    leaderAddress: "leader:1",
    readIndex: async () => 1n,
    on: () => () => {},
  };
  const calls = new LeaderCalls({ node, dialer, clock: systemClock, random: () => 0 });
  return createRouterTransport((router) =>
    router.service(KvService, {
      exists: () => ({ revision: 8n }),
      set: (request, context) =>
        calls.write(context, {
          repeatable: request.writeId !== undefined,
          here: () => Promise.reject(new Error("this node is not the leader")),
          there: (transport, options) => createClient(KvService, transport).set(request, options),
        }),
    }),
  );
}

test("a retried write with a forgotten result is applied once and never called notApplied", async () => {
  vi.useFakeTimers(SIMULATED_TIMERS);
  onTestFinished(() => void vi.useRealTimers());
  const toLeader = FAULTS.flatMap((first) => FAULTS.map((second) => [first, second] as const));
  const scripts = toLeader.flatMap((far) => [undefined, "lost" as const].map((near) => ({ near, far })));
  for (const { near, far } of scripts) {
    const leader = forgetfulLeader();
    const between = new FaultyNetwork(leader.transport);
    const network = new FaultyNetwork(follower(between));
    const client = new PlacementClient({ endpoints: "node:1", dialer: network, random: () => 0 });
    await inTime(client.exists("a"));
    const [nearFaults, farFaults] = [[near], [...far]];
    network.befall = () => nearFaults.shift();
    between.befall = () => farFaults.shift();
    const outcome = await inTime(
      client.set("a", "1").then(
        () => "applied",
        (error: unknown) => (error instanceof PlacementError ? error.outcome : String(error)),
      ),
    );
    const script = `${near} on the way to the node, ${far.join(" and ")} to the leader`;
    expect([outcome, leader.applied()], script).toEqual([outcome === "applied" ? outcome : "unknown", 1]);
    await client.close();
  }
});
