// Closing waits only for work in flight. All timeouts here are infinite, so any other wait hangs the test.

import { EventEmitter, once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import type { Readable, Writable } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { http1OnSharedPort, listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { append, heartbeat, RecordingLogger, snapshotMessage } from "../../raft/transport/support/doubles.js";
import { introduce, startTestNode, type TestNode } from "../../raft/transport/support/pair.js";
import { freePorts } from "../../support/ports.js";

const TIMEOUT_MS = Number.POSITIVE_INFINITY;

/** Counts the resources of this kind that keep the process alive. */
const held = (kind: "Timeout" | "TCPSocketWrap") =>
  process.getActiveResourcesInfo().filter((active) => active === kind).length;

/** Requests a page and keeps the connection open. */
function ask(protocol: string, port: number): Readable {
  if (protocol === "HTTP/1.1") {
    const socket = connect(port, "127.0.0.1");
    onTestFinished(() => void socket.destroy());
    socket.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    return socket;
  }
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  onTestFinished(() => session.destroy());
  return session.request({ ":path": "/" });
}

const LISTENERS = ["HTTP/1.1", "HTTP/2"].flatMap((protocol) =>
  [false, true].flatMap((isShared) =>
    ["before", "within", "after"].map((when) => ({ protocol, isShared, when })),
  ),
);

test.each(LISTENERS)(
  "closing $when a response does not wait for the client: $protocol, shared port: $isShared",
  async ({ protocol, isShared, when }) => {
    const timersBefore = held("Timeout");
    const page = new EventEmitter();
    const options = {
      host: "127.0.0.1",
      port: 0,
      routes: () => undefined,
      logger: new RecordingLogger(),
      shutdownGraceMs: TIMEOUT_MS,
      limits: { idleConnectionMs: TIMEOUT_MS },
      fallback: (_: unknown, response: Writable) => void page.emit("asked", response),
    };
    const http1 = isShared ? http1OnSharedPort(options) : undefined;
    const listener = await (protocol === "HTTP/1.1" && !isShared
      ? listenHttp1(options)
      : listenHttp2({ ...options, http1 }));
    const asked = once(page, "asked");
    let received = "";
    ask(protocol, listener.address.port).on("data", (piece: Buffer) => {
      received += piece.toString();
    });
    const waitForText = (text: string) => expect.poll(() => received, { interval: 1 }).toContain(text);
    const [response]: Writable[] = await asked;
    if (when === "within") {
      response?.write("the beginning");
      await waitForText("the beginning");
    }
    const end = async (): Promise<void> => {
      response?.end("the end");
      await waitForText("the end");
    };
    if (when === "after") await end();
    const closed = listener.close();
    if (when !== "after") await end();
    await closed;
    // Sockets report their close slightly later.
    for (let turns = 0; turns < 10; turns += 1) await new Promise((resolve) => setImmediate(resolve));
    expect(held("Timeout")).toBeLessThanOrEqual(timersBefore);
  },
);

const HISTORIES: Readonly<Record<string, (one: TestNode, two: TestNode) => Promise<void>>> = {
  "has sent nothing": async () => undefined,
  "has received all its responses": async (one, two) => {
    one.transport.send([append(1n, 2n, 1n), heartbeat(1n, 2n)]);
    two.transport.send([heartbeat(2n, 1n)]);
    await two.inbox.until(({ stepped }) => stepped.length === 2);
    await one.inbox.until(({ stepped }) => stepped.length === 1);
  },
  "has responded to a non-member": async (one, two) => {
    one.transport.setMembers(new Map());
    two.transport.send([heartbeat(2n, 1n)]);
    await one.inbox.until(({ stepped }) => stepped.length === 1);
    one.transport.send([heartbeat(1n, 2n)]);
    await two.inbox.until(({ stepped }) => stepped.length === 1);
  },
  "has sent a snapshot": async (one) => {
    one.snapshots.bodies.set("s-1", new Uint8Array(1_000));
    one.transport.send([snapshotMessage(1n, 2n, "s-1", 1_000)]);
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  },
  "is sending a snapshot": async (one, two) => {
    one.snapshots.bodies.set("s-1", new Uint8Array(1_000));
    await new Promise<void>((resolve) => {
      two.snapshots.beforeWrite = () => resolve();
      one.transport.send([snapshotMessage(1n, 2n, "s-1", 1_000)]);
    });
  },
  "has failed to connect": async (one) => {
    const [port = 0] = await freePorts(1);
    one.transport.setMembers(new Map([[2n, `127.0.0.1:${port}`]]));
    one.transport.send([append(1n, 2n, 1n)]);
    await one.inbox.until(({ unreachable }) => unreachable.length === 1);
  },
};

test.each(
  Object.entries(HISTORIES).flatMap(([kind, happens]) =>
    ["first", "last"].map((when) => [kind, when, happens] as const),
  ),
)("a node that %s closes promptly with its connections (%s of two)", async (_, when, happens) => {
  const socketsBefore = held("TCPSocketWrap");
  const patient = { limits: { closeGraceMs: TIMEOUT_MS }, shutdownGraceMs: TIMEOUT_MS };
  const one = await startTestNode({ id: 1n, ...patient });
  const two = await startTestNode({ id: 2n, ...patient });
  introduce(one, two);
  await happens(one, two);
  for (const node of when === "first" ? [one, two] : [two, one]) {
    await node.close();
    await expect.poll(() => held("TCPSocketWrap"), { interval: 1 }).toBeLessThanOrEqual(socketsBefore);
  }
});
