// How a node without tokens learns the tokens of its members, on simulated time.

import type { DescMethod } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { PlacementService } from "../../../../examples/placement-center/gen/placement_pb.js";
import { DatabaseService } from "../../../../src/gen/raftnode/database_pb.js";
import { TableService } from "../../../../src/gen/raftnode/tables_pb.js";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { AccessControl } from "../../../../src/server/services/access/access.js";
import { ACCESS_ROLES, type ServiceRoles } from "../../../../src/server/services/access/access-policy.js";
import { createLocalToken, hashToken } from "../../../../src/server/services/access/access-tokens.js";
import type { Caller } from "../../../../src/server/services/access/authenticator.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { delay } from "../../../../src/util/delay.js";

const { scanRows } = TableService.method;
const { streamRaftMessages } = PlacementCenterService.method;
const TIMEOUT_MS = 2_000;

/** A member has a local token, has no limit, or does not respond. */
type Member = { readonly token: string; readonly admitsAll?: boolean } | "open" | "silent";

function callerWith(token: string | undefined): Caller {
  const authorization = token && `Bearer ${token}`;
  return { remoteAddress: "127.0.0.1", isLocal: true, isCertified: false, isPeer: false, authorization };
}

function start(given: Record<string, Member>, hasMutualTls = false, serviceRoles?: ServiceRoles) {
  const clock = new ManualClock();
  const members = new Map(Object.entries(given));
  const questions: string[] = [];
  const control = new AccessControl({ anonymous: false, serviceRoles, logger: SILENT, clock });
  control.limitGuests({
    localToken: createLocalToken(),
    peerToken: () => undefined,
    hasMutualTls,
    clock,
    addresses: () => members.keys(),
    async ask(address) {
      questions.push(address);
      const member = members.get(address) ?? "silent";
      if (member === "open") return { roles: [...ACCESS_ROLES], nodeTokenHashes: [] };
      if (member !== "silent")
        return { roles: member.admitsAll ? ["peer"] : [], nodeTokenHashes: [hashToken(member.token)] };
      await delay(clock, TIMEOUT_MS);
      throw new Error("no response");
    },
  });
  /** The outcome changes from "waits" to "admitted" or an error's message, and from "admitted" to "ended". */
  const call = (method: DescMethod, token?: string) => {
    const result = { outcome: "waits" };
    const admit = async () => {
      const permission = await control.admitCall(method, callerWith(token));
      result.outcome = "admitted";
      permission?.onWithdrawn(() => {
        result.outcome = "ended";
      });
    };
    admit().catch((error: unknown) => {
      result.outcome = ConnectError.from(error).rawMessage;
    });
    return result;
  };
  const outcomeOf = async (method: DescMethod, token?: string, waitMs = 1_000) => {
    const result = call(method, token);
    await clock.advance(waitMs);
    return result.outcome;
  };
  return { clock, members, questions, call, outcomeOf };
}

const REFUSED = expect.stringContaining("expose does not cover");

test("a member's token is admitted without waiting for a silent member", async () => {
  const token = createLocalToken();
  const { outcomeOf } = start({ a: "silent", b: { token } });
  expect(await outcomeOf(scanRows, token, 1)).toBe("admitted");
  expect(await outcomeOf(scanRows, createLocalToken(), 2 * TIMEOUT_MS)).toEqual(REFUSED);
});

test("guests that need no permission of a member cause no question", async () => {
  const { outcomeOf, questions } = start({ a: "open" });
  expect(await outcomeOf(DatabaseService.method.command, createLocalToken())).toBe("admitted");
  expect(await outcomeOf(scanRows)).toEqual(REFUSED);
  expect(questions).toEqual([]);
});

test("a flood of invented tokens causes four questions a second, and keeps no member out", async () => {
  const { clock, members, questions, call } = start({ a: { token: createLocalToken() } });
  const floodFor = async (seconds: number) => {
    for (let step = 0; step < seconds * 20; step += 1) {
      for (let at = 0; at < 10; at += 1) call(scanRows, createLocalToken());
      await clock.advance(50);
    }
  };
  await floodFor(2);
  const token = createLocalToken();
  members.set("a", { token });
  const restarted = call(streamRaftMessages, token);
  await floodFor(1);
  expect(restarted.outcome).toBe("admitted");
  expect(questions.length).toBeLessThanOrEqual(1 + 3 * 4);
});

test("calls that wait for a silent member are limited", async () => {
  const { clock, call } = start({ a: "silent" });
  const token = createLocalToken();
  const results = Array.from({ length: 4_200 }, () => call(scanRows, token));
  await clock.advance(1);
  expect(results.at(-1)?.outcome).toContain("retry");
  await clock.advance(2 * TIMEOUT_MS);
  expect(results.filter(({ outcome }) => outcome === "waits" || outcome === "admitted")).toEqual([]);
});

test.for<[string, (members: Map<string, Member>) => void, string]>([
  ["has replaced its token", (members) => members.set("a", { token: createLocalToken() }), "ended"],
  ["was removed", (members) => members.delete("a"), "ended"],
  ["is silent", (members) => members.set("a", "silent"), "admitted"],
])("the stream with the token of a member that %s", async ([, change, expected]) => {
  const token = createLocalToken();
  const { clock, members, call } = start({ a: { token } });
  const stream = call(streamRaftMessages, token);
  await clock.advance(1);
  change(members);
  await clock.advance(10_000);
  expect(stream.outcome).toBe(expected);
});

test("a member without a limit opens only the peers' RPCs, and only until it has one", async () => {
  const { clock, members, call, outcomeOf } = start({ a: "open" });
  const stream = call(streamRaftMessages);
  expect(await outcomeOf(scanRows, createLocalToken())).toEqual(REFUSED);
  expect(stream.outcome).toBe("admitted");
  members.set("a", { token: createLocalToken(), admitsAll: true });
  await clock.advance(3_000);
  expect(stream.outcome).toBe("ended");
});

test("with mutual TLS, a member without a limit opens nothing", async () => {
  const { outcomeOf } = start({ a: "open" }, true);
  expect(await outcomeOf(streamRaftMessages, createLocalToken())).toEqual(REFUSED);
});

test("a node asks no further questions if no answer has admitted anybody", async () => {
  const { clock, questions, outcomeOf } = start({ a: "silent" });
  await outcomeOf(scanRows, createLocalToken());
  await clock.advance(60_000);
  expect(questions).toEqual(["a"]);
});

test("guests may call an own service, unless serviceRoles reserves it", async () => {
  const { createTopic } = PlacementService.method;
  expect(await start({}).outcomeOf(createTopic)).toBe("admitted");
  const reserved = start({}, false, { [PlacementService.typeName]: ["admin"] });
  expect(await reserved.outcomeOf(createTopic)).toEqual(REFUSED);
});
