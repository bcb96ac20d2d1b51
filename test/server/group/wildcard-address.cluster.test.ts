// What a node and `doctor` say about an address that other machines cannot reach, such as a wildcard. Nothing here dials one.

import dns from "node:dns";
import { create } from "@bufbuild/protobuf";
import { expect, test, vi } from "vitest";
import { checkCluster } from "../../../src/admin/diagnosis/check-cluster.js";
import { checkGroups } from "../../../src/admin/diagnosis/check-groups.js";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import { GroupReportSchema, ProcessReportSchema } from "../../../src/gen/raftnode/host_pb.js";
import { MetricsResponseSchema, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { ANY_PORT, startHost, startWords } from "../../support/nodes.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const WILDCARDS = ["0.0.0.0:7001", "[::]:7001", "[0:0::0]:7001"];
const OTHERS = ["127.0.0.1:7001", "10.0.0.0:7001", "[::1]:7001"];
const UNMOUNTED = { listen: false, insecurePeers: true, shutdownGraceMs: 0 } as const;

function warningsOf({ lines }: RecordingLogger): object[] {
  return lines
    .filter(({ level, message }) => level === "warn" && message.includes("wildcard"))
    .map(({ fields }) => fields);
}

test.each([...WILDCARDS, ...OTHERS])(
  "a node that advertises %s works, and warns only of a wildcard",
  async (address) => {
    const logger = new RecordingLogger();
    const at = { id: 1n, address };
    const replica = await startWords(at, { ...UNMOUNTED, advertise: address, members: [at], logger });
    await replica.write("a", { deadlineMs: 30_000 });
    expect(warningsOf(logger)).toMatchObject(
      WILDCARDS.includes(address) ? [{ address, needsAction: true }] : [],
    );
  },
);

test("a node warns when it is given a wildcard later", async () => {
  const logger = new RecordingLogger();
  const { node } = await startWords(
    { id: 1n, address: "" },
    { ...UNMOUNTED, advertise: "127.0.0.1:7001", logger },
  );
  await node.initialize([{ id: 1n, address: "0.0.0.0:7001" }]);
  expect(warningsOf(logger)).toMatchObject([{ address: "0.0.0.0:7001" }]);
});

test.each([
  ["db-0", 1],
  ["LocalHost.localdomain", 0],
  ["db-0.localhost", 0],
  ["127.0.0.1", 0],
])("a node that listens on %s, which resolves to the loopback, warns %i times", async (host, count) => {
  const { lookup } = dns;
  using _hosts = vi.spyOn(dns, "lookup").mockImplementation((_, ...rest) => lookup("127.0.0.1", ...rest));
  const logger = new RecordingLogger();
  await startWords(
    { id: 1n, address: `${host}:0` },
    { advertise: "127.0.0.1:7001", insecurePeers: true, logger },
  );
  const warnings = logger.lines.filter(({ message }) =>
    /loopback address 127.0.0.1 .* set listen/.test(message),
  );
  expect(warnings).toHaveLength(count);
});

test("a host warns once for all of its groups", async () => {
  const logger = new RecordingLogger();
  const advertise = "0.0.0.0:7001";
  const group = () => ({ stateMachine: () => new TextStateMachine() });
  const host = await startHost(ANY_PORT, { ...UNMOUNTED, advertise, logger, group });
  for (const id of [1, 2]) await host.createGroup({ id, members: [{ id: 1n, address: advertise }] });
  expect(warningsOf(logger)).toHaveLength(1);
});

test.each([...WILDCARDS, ...OTHERS])(
  "doctor finds no problem with %s, and warns once of a wildcard",
  (address) => {
    const membership = { members: [{ id: 1n, address }] };
    const replica = { role: Role.LEADER, leaderId: 1n, membership };
    const metrics = create(MetricsResponseSchema, { ...replica, id: 1n });
    const processes = [create(ProcessReportSchema, { id: 1n, address, metrics })];
    const groups = [1n, 2n].map((id) =>
      create(GroupReportSchema, { ...membership, id, processId: 1n, voters: [1n] }),
    );
    const ofAddress = (findings: Finding[]): Finding[] => findings.filter(({ check }) => check === "address");
    const warning = {
      severity: "warning",
      subject: "node 1",
      advice: expect.stringContaining("Set advertise"),
    };
    const expected = WILDCARDS.includes(address) ? [warning] : [];
    expect(ofAddress(checkCluster([{ endpoint: address, metrics, clockAheadMs: 0 }]))).toMatchObject(
      expected,
    );
    expect(ofAddress(checkGroups({ processes, groups }))).toMatchObject(expected);
  },
);
