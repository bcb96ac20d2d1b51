// A member that is missing from the membership of the node that skips an entry may have applied that entry.

import { ConnectError, createClient, createRouterTransport, type Transport } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { EntryStanding, RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { NO_MEMBERSHIP } from "../../../src/raft/runtime/membership/membership.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { passHeldEntry } from "../../../src/server/group/poison/held-entry.js";
import { type SkipEntryParts, skipEntryCalls } from "../../../src/server/services/skip-entry.js";
import { systemClock } from "../../../src/util/system-clock.js";

const INDEX = 9n;
const MEMBERSHIP = {
  ...NO_MEMBERSHIP,
  index: 5n,
  voters: [1n, 2n],
  addresses: new Map([
    [1n, "one:7001"],
    [2n, "two:7001"],
  ]),
};

/** A replica that cannot apply the entry, and waits in front of it. */
class Replica {
  hasPromised = false;
  readonly skipped = new AbortController();
  readonly awaitsOperator = (): boolean => false;
  readonly cannotApply = (): boolean => true;
  readonly skip = async (): Promise<void> => this.skipped.abort();

  standingOf(): { standing: EntryStanding; command: string } {
    const standing = this.skipped.signal.aborted ? EntryStanding.SKIPPED : EntryStanding.HELD;
    return { standing, command: "add" };
  }

  async promise(): Promise<void> {
    this.hasPromised = true;
  }
}

type Parts = SkipEntryParts & { readonly replica: Replica };

function member(id: bigint, membershipIndex: (replica: Replica) => bigint, peer?: Parts): Parts {
  const replica = new Replica();
  return {
    groupId: 0n,
    replica,
    node: {
      id,
      clusterId: "c",
      get membership() {
        return { ...MEMBERSHIP, index: membershipIndex(replica) };
      },
      requestSnapshot: async () => {},
    },
    dialer: { dial: () => transportTo(peer ?? expect.fail()), neverSent: () => false },
    callerName: () => "test",
    identityHeaders: () => ({}),
  };
}

function transportTo(parts: Parts): Transport {
  const fail = (error: unknown): never => {
    throw ConnectError.from(error);
  };
  const calls = skipEntryCalls({ own: (_, call) => call({}).catch(fail) }, parts);
  return createRouterTransport((router) => router.service(RaftAdminService, calls));
}

/** Each skips the entry, and returns why it could not. */
const SKIPPERS: Record<string, (parts: Parts) => Promise<string>> = {
  "an operator": (parts) =>
    createClient(RaftAdminService, transportTo(parts))
      .skipEntry({ index: INDEX })
      .then(() => "", String),

  "the group": async (parts) => {
    let [nowMs, warning] = [0, ""];
    const after = (delayMs: number, run: () => void) => {
      nowMs += delayMs;
      return systemClock.after(0, run);
    };
    const released = new AbortController();
    parts.replica.skipped.signal.addEventListener("abort", () => released.abort());
    const warn = (_: object, message: string): void => {
      warning = message;
      released.abort();
    };
    const clock = { ...systemClock, nowMs: () => nowMs, after };
    await passHeldEntry({ ...parts, clock, logger: { ...SILENT, warn } }, INDEX, released.signal);
    return warning;
  },
};

describe.each(Object.entries(SKIPPERS))("%s", (_, skip) => {
  async function skipWith(membershipIndex: (replica: Replica) => bigint): Promise<object> {
    const two = member(2n, membershipIndex);
    const one = member(1n, () => MEMBERSHIP.index, two);
    const refusal = await skip(one);
    return { refusal, skipped: [one, two].map(({ replica }) => replica.skipped.signal.aborted) };
  }

  test.each([
    ["the same", 5n],
    ["an older", 4n],
  ])("skips a command while a member knows %s membership", async (_, index) => {
    expect(await skipWith(() => index)).toEqual({ refusal: "", skipped: [true, true] });
  });

  test.each<[string, (replica: Replica) => bigint]>([
    ["knows", () => 6n],
    ["has learned between the check and its promise of", ({ hasPromised }) => (hasPromised ? 6n : 5n)],
  ])("skips no command while a member %s a newer membership", async (_, membershipIndex) => {
    expect(await skipWith(membershipIndex)).toEqual({
      refusal: expect.stringMatching(/node 2 knows other members|send the request to node 2/),
      skipped: [false, false],
    });
  });
});
