// A peer in its own process is killed, stopped and continued. Tests how the sender classifies this, and that delivery resumes
// promptly.

import { once } from "node:events";
import { createInterface, type Interface } from "node:readline";
import { describe, expect, it } from "vitest";
import { startProcess } from "../../support/processes.js";
import type { TestProcess } from "../../support/test-process.js";
import { append } from "./support/doubles.js";
import { startTestNode, type TestNode } from "./support/pair.js";

interface Peer {
  readonly process: TestProcess;
  readonly lines: Interface;
  readonly port: number;
}

async function startPeer(port = 0): Promise<Peer> {
  const script = new URL("./support/peer-process.mjs", import.meta.url).pathname;
  const peer = startProcess([script, String(port)]);
  const [, bound] = await peer.says(/port (\d+)\n/);
  return { process: peer, lines: createInterface(peer.child.stdout ?? expect.fail()), port: Number(bound) };
}

async function startSender(timeoutMs: number): Promise<TestNode> {
  const timeouts = { connectTimeoutMs: timeoutMs, pingIntervalMs: timeoutMs, pingTimeoutMs: timeoutMs };
  const limits = {
    ...timeouts,
    backoffMinMs: 5,
    backoffMaxMs: 20,
    envelopeDeadlineMs: 20_000,
    closeGraceMs: 50,
  };
  return startTestNode({ id: 1n, limits });
}

/** Sends an append every few milliseconds until the peer reports one as received. */
async function sendUntilTaken(node: TestNode, peer: Peer): Promise<void> {
  let isTaken = false;
  const taken = once(peer.lines, "line").then(() => {
    isTaken = true;
  });
  for (let index = 1n; !isTaken; index += 1n) {
    node.transport.send([append(1n, 2n, index)]);
    await Promise.race([taken, new Promise((resolve) => setTimeout(resolve, 5))]);
  }
}

/** Sends until the peer is reported unreachable. Returns the failure classes. */
async function sendUntilUnreachable(node: TestNode): Promise<string[]> {
  const before = node.inbox.unreachable.length;
  for (let index = 1_000n; node.inbox.unreachable.length === before; index += 1n) {
    node.transport.send([append(1n, 2n, index)]);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
  return Object.keys(node.transport.metrics().peers[0]?.failures ?? {});
}

describe("a peer in another process", () => {
  it("is unreachable at once when killed, and reachable after a restart", async () => {
    const node = await startSender(20_000);
    const peer = await startPeer();
    node.transport.setMembers(new Map([[2n, `127.0.0.1:${peer.port}`]]));
    await sendUntilTaken(node, peer);
    peer.process.signal("SIGKILL");
    for (const failure of await sendUntilUnreachable(node)) {
      expect(["killed", "reset", "refused"]).toContain(failure);
    }
    await sendUntilTaken(node, await startPeer(peer.port));
  });

  it("counts as frozen while stopped, and is reachable when continued", async () => {
    const node = await startSender(250);
    const peer = await startPeer();
    node.transport.setMembers(new Map([[2n, `127.0.0.1:${peer.port}`]]));
    await sendUntilTaken(node, peer);
    peer.process.signal("SIGSTOP");
    expect(await sendUntilUnreachable(node)).toEqual(["frozen"]);
    // The kernel accepts connections for a stopped process, which must not count as reaching it.
    expect(await sendUntilUnreachable(node)).toEqual(["frozen"]);
    expect(node.transport.metrics().peers[0]?.connected).toBe(false);
    peer.process.signal("SIGCONT");
    await sendUntilTaken(node, peer);
  });
});
