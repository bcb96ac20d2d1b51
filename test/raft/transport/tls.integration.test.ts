// Tests mutual TLS between peers: admission, allow-lists, and certificate renewal while the node runs.

import { once } from "node:events";
import { connect as connectTls } from "node:tls";
import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, it } from "vitest";
import { checkConnection } from "../../../src/raft/transport/peers/admission.js";
import { createAuthority, type Identity } from "./support/certificates.js";
import { append, snapshotMessage } from "./support/doubles.js";
import { introduce, startTestNode, type TestNode, type TestNodeOptions } from "./support/pair.js";

const authority = createAuthority("test authority");
const otherAuthority = createAuthority("another authority");

function start(options: TestNodeOptions): Promise<TestNode> {
  return startTestNode({
    ...options,
    limits: { backoffMinMs: 5, backoffMaxMs: 10, closeGraceMs: 50 },
  });
}

async function failureOfSending(from: TestNode): Promise<string | undefined> {
  from.transport.send([append(from.id, 2n, 1n)]);
  await from.inbox.until((inbox) => inbox.unreachable.length > 0);
  return from.transport.metrics().peers[0]?.lastError;
}

describe("mutual TLS", () => {
  it("carries messages and snapshots between nodes of one authority", async () => {
    const one = await start({ id: 1n, identity: () => authority.issue("node-1") });
    const two = await start({
      id: 2n,
      identity: () => authority.issue("node-2"),
      allowedPeerNames: ["node-1"],
    });
    introduce(one, two);
    one.snapshots.bodies.set("s-1", new Uint8Array(300_000));
    one.transport.send([append(1n, 2n, 1n), snapshotMessage(1n, 2n, "s-1", 300_000)]);
    await two.inbox.until((inbox) => inbox.stepped.length === 2);
    expect(two.snapshots.bodies.get("s-1")).toHaveLength(300_000);
  });

  it("rejects a peer that is not on the allow-list, and reports its name", async () => {
    const one = await start({ id: 1n, identity: () => authority.issue("node-9") });
    const two = await start({
      id: 2n,
      identity: () => authority.issue("node-2"),
      allowedPeerNames: ["node-1"],
    });
    introduce(one, two);
    expect(await failureOfSending(one)).toMatch(/allowed names; this one holds "node-9"/);
    expect(two.inbox.stepped).toEqual([]);
  });

  it("rejects a peer of another authority, and one without a certificate", async () => {
    const two = await start({ id: 2n, identity: () => authority.issue("node-2") });
    const outsider = await start({
      id: 1n,
      identity: () => ({ ...otherAuthority.issue("node-1"), ca: authority.certificate }),
    });
    introduce(outsider, two);
    expect(await failureOfSending(outsider)).toMatch(/unknown ca|certificate/i);
    const nameless = connectTls({
      host: "127.0.0.1",
      port: two.listener.address.port,
      ca: authority.certificate,
      ALPNProtocols: ["h2"],
    });
    expect(await new Promise((resolve) => nameless.once("error", (error) => resolve(error.message)))).toMatch(
      /certificate required/,
    );
    expect(two.inbox.stepped).toEqual([]);
  });

  it("closes a connection whose client renegotiates, which is costly for the server", async () => {
    const two = await start({ id: 2n, identity: () => authority.issue("node-2") });
    const client = connectTls({
      host: "127.0.0.1",
      port: two.listener.address.port,
      ALPNProtocols: ["h2"],
      ...authority.issue("node-1"),
      checkServerIdentity: () => undefined,
      maxVersion: "TLSv1.2",
    });
    await once(client, "secureConnect");
    const closed = new Promise((resolve) => client.once("close", resolve));
    client.on("error", () => undefined);
    client.resume();
    const outcome = new Promise((resolve) =>
      client.renegotiate({}, (error) => resolve(error ? "closed" : "renegotiated")),
    );
    expect(await Promise.race([outcome, closed.then(() => "closed")])).toBe("closed");
    await closed;
  });

  it("uses renewed certificates without a restart, on both sides", async () => {
    let current = otherAuthority;
    const one = await start({ id: 1n, identity: () => current.issue("node-1") });
    const two = await start({ id: 2n, identity: () => authority.issue("node-2") });
    introduce(one, two);
    expect(await failureOfSending(one)).toBeDefined();
    current = authority;
    while (two.inbox.stepped.length === 0) {
      one.transport.send([append(1n, 2n, 1n)]);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    two.listener.reloadTls({
      ...otherAuthority.issue("node-2"),
      requestCert: true,
      rejectUnauthorized: true,
    });
    current = otherAuthority;
    const three = await start({ id: 3n, identity: () => current.issue("node-3") });
    three.transport.setMembers(new Map([[2n, two.address]]));
    three.transport.send([append(3n, 2n, 7n)]);
    await two.inbox.until((inbox) => inbox.stepped.some((message) => message.from === 3n));
  });

  it("explains each kind of TLS mismatch in its error message", async () => {
    const secured = await start({ id: 2n, identity: () => authority.issue("node-2") });
    const plain = await start({ id: 2n });
    const failure = async (to: TestNode, identity?: () => Identity): Promise<string | undefined> => {
      const from = await start({ id: 1n, ...(identity === undefined ? {} : { identity }) });
      from.transport.setMembers(new Map([[2n, to.address]]));
      return failureOfSending(from);
    };
    expect(await failure(secured)).toMatch(/is it a --listen address, and does it require TLS\?/);
    expect(await failure(plain, () => authority.issue("node-1"))).toMatch(
      /does not use TLS: either all nodes/,
    );
    expect(await failure(secured, () => otherAuthority.issue("node-1"))).toMatch(/signed by an untrusted CA/);
    expect(
      await failure(secured, () => ({ ...otherAuthority.issue("node-1"), ca: authority.certificate })),
    ).toMatch(/does it trust this certificate\?|does not trust the CA/);
  });
});

describe("plaintext connections", () => {
  it("are accepted from the loopback, and from elsewhere only if allowed", async () => {
    const one = await start({ id: 1n });
    const two = await start({ id: 2n, requireTlsOffLoopback: true });
    introduce(one, two);
    one.transport.send([append(1n, 2n, 1n)]);
    await two.inbox.until((inbox) => inbox.stepped.length === 1);

    const check = (remoteAddress: string, isEncrypted: boolean, requireTlsOffLoopback?: boolean): unknown => {
      try {
        const connection = { remoteAddress, isEncrypted, isCertified: false, certificateNames: [] };
        checkConnection(connection, requireTlsOffLoopback === undefined ? {} : { requireTlsOffLoopback });
        return "accepted";
      } catch (error) {
        return ConnectError.from(error).code;
      }
    };
    for (const local of ["127.0.0.1", "127.3.2.1", "::1", "::ffff:127.0.0.1"]) {
      expect(check(local, false, true)).toBe("accepted");
    }
    for (const remote of ["10.0.0.7", "::ffff:10.0.0.7", "fe80::1", ""]) {
      expect(check(remote, false, true)).toBe(Code.PermissionDenied);
      expect(check(remote, false), "by default").toBe(Code.PermissionDenied);
      expect(check(remote, true, true)).toBe("accepted");
      expect(check(remote, false, false)).toBe("accepted");
    }
  });

  it("are all rejected when there is an allow-list of names", async () => {
    const one = await start({ id: 1n });
    const two = await start({ id: 2n, allowedPeerNames: ["node-1"] });
    introduce(one, two);
    expect(await failureOfSending(one)).toMatch(/none was presented/);
  });
});
