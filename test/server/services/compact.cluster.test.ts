// RaftAdminService.Compact truncates one node's log up to its durable state, and shrinks its files. Uses real sockets and both
// protocols.

import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { PROTOCOLS, transportTo } from "../../support/calls.js";
import { addressesFor, startNode, TICK_MS } from "../../support/nodes.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

/** A state machine whose durable index the test sets. */
class Durable extends TextStateMachine {
  override text = "";
  fileCompactions = 0;

  async compactFile(): Promise<void> {
    this.fileCompactions += 1;
  }

  override apply(...[commands, appliedIndex]: Parameters<TextStateMachine["apply"]>) {
    this.appliedIndex = appliedIndex;
    return commands.map(() => new Uint8Array(0));
  }
}

test.each(PROTOCOLS)(
  "a log is compacted up to what is durable, and its file rewritten, over %s",
  async (protocol) => {
    const [at] = await addressesFor(1);
    let freeBytes = 2 ** 40;
    const { node, stateMachine } = await startNode(at, {
      tickIntervalMs: TICK_MS,
      members: [at],
      stateMachine: async () => new Durable(),
      log: { freeBytes: async () => freeBytes },
    });
    await node.leaderKnown();
    for (let count = 0; count < 50; count += 1) await node.propose(Buffer.alloc(100_000, count));
    const { firstIndex, lastIndex } = node.status();
    const admin = createClient(RaftAdminService, transportTo(at, protocol));

    // Nothing is durable yet, so nothing may be compacted.
    expect(await admin.compact({})).toMatchObject({ firstIndex });
    stateMachine.durableIndex = lastIndex - 10n;
    expect(await admin.compact({ upToIndex: lastIndex - 20n })).toMatchObject({
      firstIndex: lastIndex - 19n,
    });
    // An index beyond the durable one is clamped, and an already compacted index changes nothing.
    const before = await admin.compact({ upToIndex: lastIndex });
    expect(before.firstIndex).toBe(lastIndex - 9n);
    expect(await admin.compact({ upToIndex: 1n })).toMatchObject({ firstIndex: lastIndex - 9n });
    expect(before.freeBytes).toBeGreaterThan(3_000_000n);

    expect(stateMachine.fileCompactions).toBe(0);
    const after = await admin.compact({ file: true });
    expect(stateMachine.fileCompactions).toBe(1);
    expect(after).toMatchObject({ firstIndex: lastIndex - 9n, fileKept: false });
    expect(after.fileBytes).toBeLessThan(before.fileBytes / 2n);
    await node.propose(Buffer.from("after"));

    freeBytes = 0;
    expect(await admin.compact({ file: true })).toMatchObject({ fileKept: true });
    expect(await admin.compact({})).toMatchObject({ fileKept: false });
  },
);
