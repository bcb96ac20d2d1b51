// A client may outlive its cluster. State that it kept from the old store must not be valid in a store that is rebuilt from empty
// folders.

import { createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { WriteIds } from "../../../src/client/write-ids.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { outcomeOf } from "../../support/calls.js";
import { firstOf } from "../../support/iteration.js";
import { ALL, type Client } from "../kv/memory-service.js";
import { startMemoryNode } from "../memory-node.js";

/** Starts a store. Every call gives the same keys at the same revisions. */
async function startStore(): Promise<Client> {
  const { transport, parts } = await startMemoryNode(onTestFinished);
  const formats = parts.machine.commandFormats;
  await parts.node.propose(formats.allow(formats.newest));
  const client = createClient(KvService, transport);
  for (const key of ["a", "b"]) await client.set({ key });
  return client;
}

test("a listing or watch can be resumed only in the store where it began", async () => {
  const [former, rebuilt] = [await startStore(), await startStore()];
  const { nextPageToken: pageToken } = await former.range({ range: ALL, limit: 1 });
  const { storeId = 0n } = (await firstOf(former.watch({ range: ALL }))) ?? {};
  const resume = async (client: Client): Promise<readonly string[]> => [
    await outcomeOf(client.range({ range: ALL, pageToken })),
    await outcomeOf(firstOf(client.watch({ range: ALL, fromRevision: 2n, storeId }))),
  ];
  expect(await resume(former)).toEqual(["ok", "ok"]);
  expect(await resume(rebuilt)).toEqual(["compacted", "compacted"]);
});

test("write ids drop the old store's revision, which would hide an expired session", () => {
  const ids = new WriteIds();
  ids.learnRevision(1_000n);
  ids.learnWriteRevision(ids.begin(), 3n);
  expect(ids.begin().knownRevision).toBe(3n);
});
