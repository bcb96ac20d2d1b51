// An operation gives up on a process that is gone, but not on one that is only slow to store the directory.

import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import { expect, test } from "vitest";
import type { ClusterProcess } from "../../../src/admin/hosts/cluster-state.js";
import { ProcessClient } from "../../../src/admin/hosts/process-client.js";
import { RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { firstEntry } from "../../../src/server/host/directory/directory.js";

interface SecondProcess {
  /** How its publications fail. */
  readonly failure: Code;
  /** The id that it reports, unless it is silent. */
  readonly reports?: bigint;
}

function processWith(id: bigint): [bigint, ClusterProcess] {
  const address = `127.0.0.1:${id}`;
  return [id, { entry: firstEntry(id, address), address, isUp: true, isFull: false }];
}

/** Returns the client after ten publications, which only the first of two processes has stored. */
async function afterPublications({ failure, reports }: SecondProcess): Promise<ProcessClient> {
  const fail = (code: Code): never => {
    throw new ConnectError("failed", code);
  };
  const transport = createRouterTransport(({ service }) =>
    service(RaftHostService, {
      updateDirectory: ({ recipient }) => (recipient?.processId === 1n ? {} : fail(failure)),
      processes: () => ({ id: reports ?? fail(Code.DeadlineExceeded) }),
    }),
  );
  const processes = new Map([1n, 2n].map(processWith));
  const state = { clusterId: "test", processes, groups: [], lastOperation: undefined };
  const client = new ProcessClient({ dial: () => transport, neverSent: () => false }, 60_000, state);
  for (let count = 0; count < 10; count += 1) await client.publish(undefined);
  return client;
}

test("a process that responds, but stores the directory too late, still gets its replicas", async () => {
  const client = await afterPublications({ failure: Code.DeadlineExceeded, reports: 2n });
  expect(() => client.requireUp(2n)).not.toThrow();
});

test("no deletion waits for such a process, because its disk may hang", async () => {
  const client = await afterPublications({ failure: Code.DeadlineExceeded, reports: 2n });
  // The transport would reject the call.
  await expect(client.deleteReplica(2n, 1n, 5n)).resolves.toBeUndefined();
});

test.each<[string, SecondProcess]>([
  ["is frozen", { failure: Code.DeadlineExceeded }],
  ["has stopped", { failure: Code.Unavailable }],
  ["refuses the directory", { failure: Code.FailedPrecondition, reports: 2n }],
  ["has left its address to another", { failure: Code.DeadlineExceeded, reports: 3n }],
])("a process that %s gets no replicas", async (_, second) => {
  const client = await afterPublications(second);
  expect(() => client.requireUp(2n)).toThrow("node 2 does not respond");
});
