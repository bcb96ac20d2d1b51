// The commands that wait on a node have a limit in bytes.

import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { defineDatabase, type RaftNodeError } from "../../../src/index.js";
import { testCluster } from "../../../src/testing.js";
import { collectGarbage } from "../../support/garbage.js";

const LARGE = "x".repeat(1024 * 1020);
const machine = defineDatabase({
  tables: {},
  commands: {
    measure: { input: z.string(), apply: (_, text) => text.length },
    measureField: { input: z.object({ text: z.string() }), apply: (_, { text }) => text.length },
  },
});

/** Its nodes have room for 64 large commands, which is a third of their heap. */
function smallCluster() {
  vi.stubEnv("NODE_OPTIONS", "--max-old-space-size=192");
  onTestFinished(() => void vi.unstubAllEnvs());
  return testCluster({ machine });
}

test.each([
  { role: "leader", hasKeys: false, accepted: 64 },
  { role: "follower", hasKeys: false, accepted: 64 },
  { role: "follower", hasKeys: true, accepted: 32 },
  { role: "leader", hasKeys: false, accepted: 32, ending: "€" },
  { role: "follower", hasKeys: true, accepted: 16, ending: "€" },
])(
  "a burst is refused beyond the limit, until its commands have ended: %o",
  async ({ role, hasKeys, accepted, ending = "" }) => {
    await using cluster = await smallCluster();
    const leader = await cluster.leader();
    const node = cluster.nodes.find((each) => (each === leader) === (role === "leader")) ?? expect.fail();
    const controller = new AbortController();
    const burst = Array.from({ length: accepted + 2 }, (_, at) =>
      node.commands
        .measure(LARGE + ending, {
          signal: controller.signal,
          idempotencyKey: hasKeys ? `key ${at}` : undefined,
        })
        .catch(({ code, message }: RaftNodeError) => `${code}: ${message}`),
    );
    controller.abort();
    expect(await Promise.all(burst)).toEqual([
      ...Array(accepted).fill(expect.stringMatching(/^aborted/)),
      ...Array(2).fill(expect.stringMatching(/^inboxFull: .* limit of 64 MiB/)),
    ]);
    expect(await node.commands.measure(LARGE)).toBe(LARGE.length);
  },
);

test("a command that a follower has forwarded holds its input only once", async () => {
  await using cluster = await smallCluster();
  const leader = await cluster.leader();
  const { commands } = cluster.nodes.find((each) => each !== leader) ?? expect.fail();
  const heapBytes = (): number => {
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  await commands.measureField({ text: LARGE });
  const controller = new AbortController();
  const before = heapBytes();
  const burst = Array.from({ length: 20 }, () =>
    commands.measureField({ text: LARGE }, { signal: controller.signal }),
  );
  const copies = (heapBytes() - before) / (burst.length * LARGE.length);
  controller.abort();
  await Promise.allSettled(burst);
  expect(copies).toBeLessThan(1.5);
});

test("a repeated key gets its first result although the node has no room for the command", async () => {
  await using cluster = await smallCluster();
  const leader = await cluster.leader();
  const { commands } = cluster.nodes.find((each) => each !== leader) ?? expect.fail();
  await leader.commands.measure(LARGE, { idempotencyKey: "once" });
  const controller = new AbortController();
  const burst = Array.from({ length: 64 }, () => commands.measure(LARGE, { signal: controller.signal }));
  const repetition = commands.measure(LARGE, { idempotencyKey: "once" });
  controller.abort();
  await Promise.allSettled(burst);
  expect(await repetition).toBe(LARGE.length);
});
