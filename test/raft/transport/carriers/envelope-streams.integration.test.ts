// Tests the streams between two nodes on real sockets: what ends them, what they cost, and where names lead them.

import { createHook } from "node:async_hooks";
import dns from "node:dns";
import { once } from "node:events";
import { connect, createServer, type ServerHttp2Stream } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import {
  CONFIRMATION_REQUEST,
  encodeEnvelope,
  frameOf,
} from "../../../../src/raft/transport/wire/envelope.js";
import type { CallGuard } from "../../../../src/rpc/calls/call-guard.js";
import { STREAM_HEADERS } from "../../../../src/rpc/sessions/message-stream.js";
import { dialerOf } from "../../../support/client.js";
import { append, heartbeat } from "../support/doubles.js";
import { introduce, startTestNode, type TestNode, type TestNodeOptions } from "../support/pair.js";

function start(options: TestNodeOptions): Promise<TestNode> {
  return startTestNode({ limits: { backoffMinMs: 5, backoffMaxMs: 10 }, ...options });
}

/** Sends heartbeats until the condition holds. They are spaced out, because a server hangs up after a flood of failed streams. */
async function beatUntil(from: TestNode, holds: () => boolean): Promise<void> {
  const beat = (): boolean => {
    from.transport.send([heartbeat(1n, 2n)]);
    return holds();
  };
  await expect.poll(beat, { interval: 50, timeout: 20_000 }).toBe(true);
}

async function pair(guard?: CallGuard): Promise<[TestNode, TestNode]> {
  const [one, two] = [await start({ id: 1n }), await start({ id: 2n, ...(guard && { guard }) })];
  introduce(one, two);
  await beatUntil(one, () => (one.transport.metrics().peers[0]?.sendRaftMessage.messages ?? 0) > 0);
  return [one, two];
}

const REVOKED = new ConnectError("the token is revoked", Code.Unauthenticated);
const isRevokedAt = (node: TestNode) => () =>
  node.transport.metrics().peers[0]?.lastError?.includes("revoked") === true;

it("neither end creates a promise for an envelope", async () => {
  const [one, two] = await pair();
  const ENVELOPES = 200;
  let promises = 0;
  const hook = createHook({ init: (_, type) => void (type === "PROMISE" && promises++) });
  await new Promise<void>((resolve) => {
    let sent = 0;
    const sendNext = (): void => (++sent > ENVELOPES ? resolve() : one.transport.send([heartbeat(1n, 2n)]));
    two.inbox.step = () => void setImmediate(sendNext);
    hook.enable();
    sendNext();
  });
  hook.disable();
  // The test runner has some of its own.
  expect(promises).toBeLessThan(ENVELOPES / 4);
});

describe("an open stream", () => {
  it("accepts nothing after its permission is withdrawn", async () => {
    const listeners = new Set<(error: ConnectError) => void>();
    let isRevoked = false;
    const [one, two] = await pair(() => {
      if (isRevoked) throw REVOKED;
      return {
        onWithdrawn: (listener) => {
          listeners.add(listener);
          return () => listeners.delete(listener);
        },
      };
    });
    isRevoked = true;
    for (const listener of listeners) listener(REVOKED);
    const accepted = two.inbox.stepped.length;
    await beatUntil(one, isRevokedAt(one));
    expect({ accepted: two.inbox.stepped.length, listeners: listeners.size }).toEqual({
      accepted,
      listeners: 0,
    });
  });

  it("ends when a guard that cannot withdraw permissions refuses the sender", async () => {
    let isRevoked = false;
    const [one] = await pair(() => {
      if (isRevoked) throw REVOKED;
      return undefined;
    });
    isRevoked = true;
    await beatUntil(one, isRevokedAt(one));
  });

  it("is not read while its responses are unread, and continues afterwards", async () => {
    const two = await start({ id: 2n });
    const session = connect(`http://${two.address}`, { settings: { initialWindowSize: 1_000 } });
    onTestFinished(() => session.destroy());
    await once(session, "localSettings");
    const stream = session.request({
      ":method": "POST",
      ":path": `/${PlacementCenterService.typeName}/StreamRaftMessages`,
      "raft-cluster-id": "test-cluster",
      "raft-from": "1",
      ...STREAM_HEADERS,
    });
    const memory = Buffer.alloc(1_000);
    const body = encodeEnvelope([{ group: { id: 0n }, messages: [heartbeat(1n, 2n)], bytes: 0 }], memory);
    const frames = [
      ...new Array<Uint8Array>(20_000).fill(CONFIRMATION_REQUEST),
      frameOf({ body, memory }, false),
    ];
    await new Promise<void>((resolve) => stream.end(Buffer.concat(frames), resolve));
    await new Promise((resolve) => session.ping(resolve));
    expect(two.inbox.stepped).toEqual([]);
    await once(stream.resume(), "end");
    expect(two.inbox.stepped).toHaveLength(1);
  });

  it("is not needed by a peer whose guard knows only the unary method", async () => {
    const [one] = await pair(({ method }) => {
      if (method.name !== "SendRaftMessage") throw new ConnectError("no", Code.PermissionDenied);
      return undefined;
    });
    expect(one.transport.metrics().peers[0]?.failures).toEqual({});
  });
});

// macOS has only one loopback address by default.
describe.skipIf(process.platform === "darwin")("a name that leads to the wrong party", () => {
  type Service = (stream: ServerHttp2Stream) => void;
  const [RIGHT, WRONG] = ["127.0.0.1", "127.0.0.2"];

  async function serve(service: Service, port: number): Promise<void> {
    const server = createServer().listen(port, WRONG);
    server.on("stream", (stream: ServerHttp2Stream) => service(stream.on("error", () => {}).resume()));
    onTestFinished(() => void server.close());
    await once(server, "listening");
  }

  function responding(status: number): Service {
    return (stream) => stream.respond({ ":status": status }, { endStream: true });
  }

  /** Starts node 2 and a stranger on one port of two loopback addresses. The name leads to the stranger at first. */
  async function setUp(name: string, stranger: TestNodeOptions | Service) {
    const two = await start({ id: 2n });
    const { port } = two.listener.address;
    if (typeof stranger === "function") await serve(stranger, port);
    else await start({ ...stranger, host: WRONG, port });
    let records = [WRONG];
    const lookup = vi.spyOn(dns, "lookup").mockImplementation((...parameters: unknown[]) => {
      const addresses = records.map((address) => ({ address, family: 4 }));
      process.nextTick(parameters.at(-1) as () => void, null, addresses);
    });
    onTestFinished(() => lookup.mockRestore());
    const correct = (addresses = [RIGHT]): void => {
      records = addresses;
    };
    return { two, address: `${name}:${port}`, correct };
  }

  /** Returns a function that calls node 2, and resolves with the outcome. */
  function callerOf(address: string): () => Promise<string> {
    const dialer = dialerOf();
    const headers = { "raft-cluster-id": "test-cluster", "raft-from": "1", "raft-to": "2" };
    return () =>
      dialer
        .dial(address)
        .unary(PlacementCenterService.method.sendRaftMessage, undefined, undefined, headers, {})
        .then(
          () => "accepted",
          (error: unknown) => Code[ConnectError.from(error).code],
        );
  }

  it.each<[string, TestNodeOptions | Service, string[]]>([
    ["another node", { id: 3n }, [RIGHT]],
    ["another cluster", { id: 2n, clusterId: "other" }, [RIGHT]],
    ["an unavailable service", responding(503), [RIGHT]],
    ["a web server", responding(200), [RIGHT]],
    ["a silent service", () => {}, [RIGHT]],
    ["a service whose record remains", responding(503), [WRONG, RIGHT]],
  ])("is looked up again by a peer that has reached %s", async (party, stranger, records) => {
    const limits = { backoffMinMs: 5, backoffMaxMs: 10, envelopeDeadlineMs: 200 };
    const one = await start({ id: 1n, limits });
    const { two, address, correct } = await setUp(`${party.replaceAll(" ", "-")}.test`, stranger);
    one.transport.setMembers(new Map([[2n, address]]));
    one.transport.send([append(1n, 2n, 1n)]);
    await one.inbox.until(({ unreachable }) => unreachable.length > 0);
    correct(records);
    await beatUntil(one, () => two.inbox.stepped.length > 0);
  });

  it("is followed at once by a peer whose messages have never been accepted", async () => {
    const one = await start({ id: 1n, limits: { backoffMaxMs: 60_000 } });
    const { two, address, correct } = await setUp("unproven.test", responding(503));
    one.transport.setMembers(new Map([[2n, address]]));
    await beatUntil(one, () => one.inbox.unreachable.length > 0);
    correct();
    await beatUntil(one, () => two.inbox.stepped.length > 0);
  });

  it("leads a caller to the record at which the peer accepts messages", async () => {
    const one = await start({ id: 1n });
    const { address, correct } = await setUp("records.test", { id: 3n });
    const call = callerOf(address);
    correct([WRONG, RIGHT]);
    expect(await call()).toBe("InvalidArgument");
    correct([RIGHT, WRONG]);
    one.transport.setMembers(new Map([[2n, address]]));
    await beatUntil(one, () => (one.transport.metrics().peers[0]?.sendRaftMessage.messages ?? 0) > 0);
    correct([WRONG, RIGHT]);
    expect(await call()).toBe("accepted");
  });

  it("is looked up again by a caller that gets errors", async () => {
    const { address, correct } = await setUp("calls.test", { id: 2n, clusterId: "other" });
    const call = callerOf(address);
    expect(await call()).toBe("PermissionDenied");
    correct();
    await expect.poll(call, { interval: 20, timeout: 20_000 }).toBe("accepted");
  });
});
