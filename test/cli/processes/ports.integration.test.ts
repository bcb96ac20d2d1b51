// Finding free ports for processes that start shortly afterwards.

import { createServer } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { refuseUsedPorts } from "../../../src/cli/cluster/local-cluster.js";
import { findFreePorts, listenProblem } from "../../../src/cli/processes/ports.js";
import { freePorts } from "../../support/ports.js";
import { standInForPorts } from "../stand-ins.js";

test("free ports are distinct, available and below the ephemeral range", async () => {
  const ports = await findFreePorts("127.0.0.1", 50);
  expect(new Set(ports).size).toBe(50);
  expect(Math.max(...ports)).toBeLessThan(32_768);
  const [port = 0] = ports;
  const server = createServer();
  onTestFinished(() => void server.close());
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
  expect(await listenProblem("127.0.0.1", port)).toBe("EADDRINUSE");
});

test("a local cluster does not start if any of its ports is in use", async () => {
  const ports = await freePorts(6);
  const [listen, http] = [ports.slice(0, 3), ports.slice(3)].map((some) =>
    some.map((port) => `127.0.0.1:${port}`),
  );
  const nodes = [0, 1, 2].map((at) => ({ id: at + 1, listen: listen?.[at] ?? "", http: http?.[at] ?? "" }));
  await refuseUsedPorts(nodes);
  for (const port of ports) {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
    await expect(refuseUsedPorts(nodes)).rejects.toThrow(`Port ${port} is in use`);
    await new Promise((resolve) => server.close(resolve));
  }
});

test("skips used and duplicate ports, and releases the ports it finds", async () => {
  const open = standInForPorts((port) => (port === 22_000 ? "EADDRINUSE" : undefined));
  const random = vi.spyOn(Math, "random");
  onTestFinished(() => random.mockRestore());
  for (const share of [0, 0.5, 0, 0.999_999]) random.mockReturnValueOnce(share);
  expect(await findFreePorts("h", 2)).toEqual([12_000, 31_999]);
  expect([...open]).toEqual([]);
});

test("EACCES fails at once and is not blamed on another program", async () => {
  standInForPorts(() => "EACCES");
  await expect(findFreePorts("h", 1)).rejects.toThrow(/^cannot listen on h:\d+: EACCES/);
  await expect(refuseUsedPorts([{ id: 1, listen: "h:80", http: "h:81" }])).rejects.toMatchObject({
    exitStatus: 1,
    reason: "portInUse",
    message: expect.stringContaining("Cannot listen on h:80 (EACCES)"),
  });
});
