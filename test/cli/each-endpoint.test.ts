// A command that asks every node shows what those said that answered, and names the others.

import { expect, onTestFinished, test } from "vitest";
import { callEachEndpoint } from "../../src/cli/each-endpoint.js";
import { CommandError, ExitStatus } from "../../src/cli/exit-status.js";
import { RaftMetricsService } from "../../src/gen/service_pb.js";
import { SILENT } from "../../src/node/options.js";
import { transportLimits } from "../../src/transport/limits.js";
import { listenHttp2 } from "../../src/transport/listeners/http2-server.js";
import { freePorts } from "../support/ports.js";

async function ask(endpoints: readonly string[], json: boolean) {
  const lines: string[] = [];
  const output = { line: (text: string) => void lines.push(text), bytes: () => {}, note: () => {} };
  let status: number = ExitStatus.ok;
  const end = (ended: ExitStatus) => {
    status = ended;
  };
  await callEachEndpoint({ endpoints, deadlineMs: 5_000, json }, output, end, {
    ask: async (client, endpoint) => ({ term: (await client.metrics(endpoint)).term }),
    columns: ["term"],
    row: ({ term }) => [`${term}`],
    note: ({ term }) => (term === 7n ? "that is late" : undefined),
  });
  return { status, lines };
}

async function twoNodes(): Promise<readonly [string, string]> {
  const [port = 0, closedPort = 0] = await freePorts(2);
  const listener = await listenHttp2({
    host: "127.0.0.1",
    port,
    routes: (router) => router.service(RaftMetricsService, { metrics: () => ({ id: 1n, term: 7n }) }),
    limits: transportLimits(),
    logger: SILENT,
    shutdownGraceMs: 20,
  });
  onTestFinished(() => listener.close());
  return [`127.0.0.1:${port}`, `127.0.0.1:${closedPort}`];
}

test("one node that is gone hides nothing of the other, and ends the command with 1", async () => {
  const [alive, gone] = await twoNodes();
  const { status, lines } = await ask([gone, alive], false);
  expect(status).toBe(ExitStatus.failed);
  expect(lines.find((line) => line.startsWith(alive))).toMatch(/ 7$/);
  expect(lines.find((line) => line.startsWith(gone))).toMatch(/ failed/);
  expect(lines).toContain(`${alive}: that is late`);
  const asJson = await ask([alive, gone], true);
  expect(asJson.status).toBe(ExitStatus.failed);
  const json = asJson.lines.map((line) => JSON.parse(line));
  expect(json).toMatchObject([{ endpoint: alive }, { endpoint: gone, problem: expect.any(String) }]);
});

test("when all are gone, the command fails as a whole", async () => {
  const [, gone] = await twoNodes();
  await expect(ask([gone], false)).rejects.toThrow(CommandError);
});
