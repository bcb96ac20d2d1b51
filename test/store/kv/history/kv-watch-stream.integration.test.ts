// A client that stops reading a watch, over real HTTP/2: the node buffers little for it, and releases it when it disconnects.

import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { ConnectDialer } from "../../../../src/protocol/connect-dialer.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { KvStateMachine } from "../../../../src/store/kv/kv-state-machine.js";
import { kvRoutes } from "../../../../src/store/kv/service/kv-service.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { firstOf } from "../../../support/iteration.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { applyAll, setCommand } from "../support.js";

/** Starts a node that serves watches. The test applies commands to it directly. */
async function watchedMachine(maxWatches: number) {
  const machine = await KvStateMachine.open({ dir: temporaryFolder() });
  const node = {
    id: 1n,
    isLeader: false,
    leaderId: 2n,
    term: 1n,
    stopped: new Promise<void>((resolve) => onTestFinished(() => resolve())),
    leaderAddress: undefined,
    propose: () => Promise.reject(new Error("unexpected proposal")),
    readIndex: async () => machine.appliedIndex,
    on: () => () => undefined,
  };
  const dialer = new ConnectDialer();
  const calls = new LeaderCalls({ node, dialer, clock: systemClock });
  const routes = kvRoutes({ node, calls, machine, maxWatches });
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port: 0,
    routes,
    logger: SILENT,
    shutdownGraceMs: 100,
  });
  onTestFinished(async () => {
    await dialer.close();
    await listener.close();
    await machine.close();
  });
  const baseUrl = `http://127.0.0.1:${listener.address.port}`;
  return { machine, calls, client: () => createClient(KvService, createGrpcTransport({ baseUrl })) };
}

const EVERYTHING = { range: { range: { case: "prefix", value: "" } } } as const;

test("a stalled client gets backpressure, and frees its slot when it cancels", async () => {
  const { machine, client } = await watchedMachine(1);
  const leaving = new AbortController();
  const responses = client().watch(EVERYTHING, { signal: leaving.signal })[Symbol.asyncIterator]();
  await responses.next();
  for (let index = 1n; index <= 40n; index += 1n)
    await applyAll(machine, [setCommand(index, "k", "x".repeat(200_000))]);
  // The stream is full: its watch waits for the client, not for changes.
  await expect.poll(() => machine.history.listeners).toBe(0);
  const refused = await firstOf(client().watch(EVERYTHING)).catch((error: unknown) => error);
  expect(errorDetail(refused)?.reason).toBe("inboxFull");

  leaving.abort();
  await responses.next().catch(() => undefined);
  await expect
    .poll(() => firstOf(client().watch(EVERYTHING)).catch((error: unknown) => errorDetail(error)?.reason))
    .toMatchObject({ revision: 40n });
});

test("an idle watch receives its progress when the node drains", async () => {
  const { machine, calls, client } = await watchedMachine(1);
  const range = { range: { case: "key", value: "quiet" } } as const;
  const responses = client().watch({ range })[Symbol.asyncIterator]();
  await responses.next();
  await applyAll(machine, [setCommand(1n, "k", "v")]);
  await calls.drain(0);
  expect((await responses.next()).value).toMatchObject({ revision: 1n, events: [] });
  const end = await responses.next().catch((error: unknown) => error);
  expect(errorDetail(end)?.reason).toBe("shuttingDown");
});
