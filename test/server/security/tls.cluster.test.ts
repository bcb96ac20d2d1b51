// End-to-end TLS: nodes, clients and forwarded calls over mutual TLS, certificate rotation at runtime, and the refusal to send
// plaintext off this host. The tests generate the certificates.

import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { request } from "node:https";
import { join } from "node:path";
import { connect } from "node:tls";
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test } from "vitest";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService, SendRaftMessageRequestSchema } from "../../../src/gen/service_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { type ClientTls, TlsConfigInvalid } from "../../../src/rpc/dialing/tls.js";
import { clientsAddressAt } from "../../../src/server/process/addresses.js";
import { Certificates, requireLoopback, type TlsOptions } from "../../../src/server/security/tls.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { type Authority, createAuthority, type Identity } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { TestCluster } from "../../store/cluster.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { embed } from "../host/host.js";

const authority = createAuthority("the cluster's authority");
const otherAuthority = createAuthority("another authority");

/** Writes one node's files. `write` replaces them. */
function identityFiles(dir: string, identity: Identity) {
  const files = {
    certFile: join(dir, "node.crt"),
    keyFile: join(dir, "node.key"),
    caFile: join(dir, "ca.crt"),
  };
  const write = ({ cert, key, ca }: Partial<Identity>): void => {
    if (cert !== undefined) writeFileSync(files.certFile, cert);
    if (key !== undefined) writeFileSync(files.keyFile, key);
    if (ca !== undefined) writeFileSync(files.caFile, ca);
  };
  write(identity);
  return { files, write };
}

/** Returns a node's cluster id over a new connection, or the reason for the failure. */
async function callWith(port: number, tls: ClientTls): Promise<string> {
  const client = new PlacementClient({ endpoints: [`127.0.0.1:${port}`], tls, deadlineMs: 1_000 });
  try {
    return (await client.members()).clusterId;
  } catch (error) {
    // A timeout on a busy machine is not a rejection.
    return String(error).includes("no response") ? callWith(port, tls) : `refused: ${String(error)}`;
  } finally {
    await client.close();
  }
}

/** Returns the HTTP status of a JSON call over a new connection. */
function post(port: number | undefined, identity: Partial<Identity>): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const call = request(
      `https://127.0.0.1:${port}/raftnode.v1.RaftMetricsService/Members`,
      { method: "POST", headers: { "content-type": "application/json" }, agent: false, ...identity },
      (response) => {
        response.resume();
        resolve(response.statusCode);
      },
    );
    call.once("error", reject);
    call.end("{}");
  });
}

/** Returns the issuer of the certificate that a new connection is shown. */
async function signerAt(port: number | undefined): Promise<string | string[] | undefined> {
  const socket = connect({
    host: "127.0.0.1",
    port,
    ALPNProtocols: ["h2", "http/1.1"],
    rejectUnauthorized: false,
  });
  await once(socket, "secureConnect");
  const { issuer } = socket.getPeerCertificate();
  socket.destroy();
  return issuer.CN;
}

describe("a cluster with mutual TLS", () => {
  test("elects, replicates, forwards and serves clients of its CA", async () => {
    const dir = temporaryFolder();
    const { files } = identityFiles(dir, authority.issue("node"));
    const cluster = await TestCluster.start(onTestFinished, 3, {
      overrides: { tls: { ...files, peerNames: ["node"] } },
    });
    const follower = await cluster.follower();
    const client = new PlacementClient({
      endpoints: [cluster.address(follower.node.id)],
      tls: authority.issue("somebody"),
    });
    onTestFinished(() => client.close());
    await client.set("key", "value");
    expect(Buffer.from((await client.get("key"))?.value ?? []).toString()).toBe("value");
    expect(await callWith(follower.address.port, { ca: authority.certificate })).toMatch(/^refused/);
    expect(await callWith(follower.address.port, otherAuthority.issue("somebody"))).toMatch(/^refused/);
  });

  test("clients need its CA, and peers also need a listed name", async () => {
    const { files } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const { address } = await embed({ tls: { ...files, peerNames: ["node-1"] } });
    const speak = async (identity: Identity): Promise<unknown> => {
      const dialer = new ConnectDialer({ tls: () => identity });
      const transport = dialer.dial(`127.0.0.1:${address.port}`);
      try {
        expect((await createClient(RaftMetricsService, transport).members({})).clusterId).toBe("embedders");
        await createClient(PlacementCenterService, transport).sendRaftMessage(
          create(SendRaftMessageRequestSchema),
          { headers: { "raft-cluster-id": "embedders", "raft-from": "2" } },
        );
        return "accepted";
      } catch (error) {
        return ConnectError.from(error).code;
      } finally {
        await dialer.close();
      }
    };
    expect(await speak(authority.issue("node-1"))).toBe("accepted");
    expect(await speak(authority.issue("a-client"))).toBe(Code.PermissionDenied);
  });

  test("serves JSON over HTTPS only to callers with a trusted certificate", async () => {
    const { files } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const { httpAddress } = await embed({ tls: files, http: { host: "127.0.0.1", port: 0 } });
    const port = httpAddress?.port;
    expect(await post(port, authority.issue("a-client"))).toBe(200);
    expect(await post(port, { ca: authority.certificate })).toBe(403);
    expect(await post(port, { ...otherAuthority.issue("a-client"), ca: authority.certificate })).toBe(403);
  });
});

describe("a node with TLS but no client CA", () => {
  test("presents its certificate and requires none", async () => {
    const { files } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const { certFile, keyFile } = files;
    const logger = new RecordingLogger();
    const { address } = await embed({ tls: { certFile, keyFile }, logger });
    expect(
      logger.lines.filter(({ message }) => /may act as a node of the cluster/.test(message)),
    ).toHaveLength(1);
    expect(await callWith(address.port, { ca: authority.certificate })).toBe("embedders");
    expect(await callWith(address.port, { ca: otherAuthority.certificate })).toMatch(/^refused/);
  });
});

describe("an intermediate CA without its root", () => {
  const intermediate = authority.delegate("intermediate");
  const { certificate: ca } = intermediate;
  const withChain = (issuer: Authority): Identity => {
    const { cert, key } = issuer.issue("client");
    return { cert: cert + issuer.certificate + authority.certificate, key, ca };
  };

  test("is trusted by nodes and clients, but its root and its siblings are not", async () => {
    const { files } = identityFiles(temporaryFolder(), intermediate.issue("node"));
    const nodes = await TestCluster.start(onTestFinished, 2, { overrides: { tls: files } });
    const { port } = nodes.node(await nodes.leader()).address;
    expect(await callWith(port, intermediate.issue("client"))).not.toMatch(/^refused/);
    expect(await callWith(port, withChain(intermediate))).not.toMatch(/^refused/);
    expect(await callWith(port, withChain(authority))).toMatch(/^refused/);
    expect(await callWith(port, withChain(authority.delegate("intermediate")))).toMatch(/^refused/);
  });

  test.each([
    ["has expired", { until: "210101" }],
    ["is not valid yet", { from: "480101" }],
    ["may sign only servers", { isForServersOnly: true }],
  ])("admits no client if it %s", async (_, terms) => {
    const limited = authority.delegate("limited", terms);
    const own = { ...intermediate.issue("node"), ca: ca + limited.certificate };
    const { address } = await embed({ tls: identityFiles(temporaryFolder(), own).files });
    expect(await callWith(address.port, { ...limited.issue("client"), ca })).toMatch(/^refused/);
  });

  test("loses its trust when it expires, without a reload", async () => {
    const clock = new ManualClock();
    const { files } = identityFiles(
      temporaryFolder(),
      authority.delegate("old", { until: "400101" }).issue("node"),
    );
    const offsetMs = Date.UTC(2040, 0, 1) - 1_000 - clock.nowMs();
    const dateMs = () => offsetMs + clock.nowMs();
    const logger = new RecordingLogger();
    const certificates = await Certificates.load(files, { clock, logger, dateMs });
    onTestFinished(() => certificates.close());
    let served = certificates.serverTls.ca;
    certificates.onRenewed(() => {
      served = certificates.serverTls.ca;
    });
    expect(served).not.toBe(certificates.current.ca);
    await clock.advance(1_000);
    expect(served).toBe(certificates.current.ca);
  });

  test("does not separate nodes from clients if the nodes' CA has issued it", async () => {
    const clients = identityFiles(temporaryFolder(), intermediate.issue("node")).files;
    const peer = identityFiles(temporaryFolder(), authority.issue("node")).files;
    await expect(embed({ tls: { ...clients, peer, certificateUsers: true } })).rejects.toThrow(
      "distinguish nodes",
    );
  });
});

describe("certificate rotation", () => {
  test("new connections use the new certificates without a restart", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const embedded = await embed({ tls: files });
    const { port } = embedded.address;
    expect(await callWith(port, authority.issue("client"))).toBe("embedders");
    expect(await embedded.reloadTls()).toBe(false);
    write(otherAuthority.issue("node-1"));
    expect(await embedded.reloadTls()).toBe(true);
    expect(await callWith(port, otherAuthority.issue("client"))).toBe("embedders");
    expect(await callWith(port, authority.issue("client"))).toMatch(/^refused/);
  });

  test("every port presents the new certificate", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const anyPort = { host: "127.0.0.1", port: 0 };
    const embedded = await embed({ tls: files, http: anyPort, clients: anyPort });
    const { address, httpAddress, clientsAddress } = embedded;
    const signers = () => Promise.all([address, httpAddress, clientsAddress].map((at) => signerAt(at?.port)));
    expect(await signers()).toEqual(Array(3).fill("the cluster's authority"));
    write(otherAuthority.issue("node-1"));
    await embedded.reloadTls();
    expect(await signers()).toEqual(Array(3).fill("another authority"));
  });

  test("optional client certificates stay optional on every port", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const anyPort = { host: "127.0.0.1", port: 0 };
    const tls = { ...files, optionalClientCertificates: true };
    const embedded = await embed({ tls, http: anyPort, clients: anyPort });
    const { address, httpAddress, clientsAddress } = embedded;
    const responsesWith = async (ca: string) => [
      await callWith(address.port, { ca }),
      await callWith(clientsAddress?.port ?? 0, { ca }),
      await post(httpAddress?.port, { ca }),
    ];
    expect(await responsesWith(authority.certificate)).toEqual(["embedders", "embedders", 200]);
    write(otherAuthority.issue("node-1"));
    expect(await embedded.reloadTls()).toBe(true);
    expect(await responsesWith(otherAuthority.certificate)).toEqual(["embedders", "embedders", 200]);
  });

  test.each([{}, { rsaBits: 2048 }])(
    "keeps the old certificate until the new key is in place too: %o",
    async (terms) => {
      const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
      const logger = new RecordingLogger();
      const embedded = await embed({ tls: files, logger });
      const renewed = authority.issue("node-1", terms);
      write({ cert: renewed.cert });
      expect(await embedded.reloadTls()).toBe(false);
      expect(await embedded.reloadTls()).toBe(false);
      expect(logger.lines.filter(({ level }) => level === "error")).toHaveLength(1);
      expect(await callWith(embedded.address.port, authority.issue("client"))).toBe("embedders");
      write({ key: renewed.key });
      expect(await embedded.reloadTls()).toBe(true);
      expect(await callWith(embedded.address.port, authority.issue("client"))).toBe("embedders");
    },
  );

  test("the log and the metrics report the expiry well in advance", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const endMs = Date.UTC(2049, 0, 1);
    const dayMs = 86_400_000;
    let dateMs = endMs - 15 * dayMs;
    const logger = new RecordingLogger();
    const clock = new ManualClock();
    const certificates = await Certificates.load(files, { clock, logger, dateMs: () => dateMs });
    onTestFinished(() => certificates.close());
    const loggedUntil = async (toMs: number): Promise<readonly string[]> => {
      dateMs = toMs;
      logger.lines.length = 0;
      await certificates.reload();
      await certificates.reload();
      return logger.lines.map(({ level, message }) => `${level}: ${message}`);
    };
    expect(certificates.expiry).toEqual({ certificateMs: endMs, authorityMs: endMs });
    expect(await loggedUntil(endMs - 15 * dayMs)).toEqual([]);
    expect(await loggedUntil(endMs - 13 * dayMs)).toEqual([
      "warn: the certificate of this node expires soon: replace its file; no restart is needed",
    ]);
    expect(await loggedUntil(endMs - 12.5 * dayMs)).toEqual([]);
    expect(await loggedUntil(endMs - 12 * dayMs)).toHaveLength(1);
    expect(await loggedUntil(endMs + 1)).toEqual([
      "error: the certificate of this node has expired: new connections fail until its file is replaced",
    ]);
    write(authority.issue("node-1"));
    expect(await loggedUntil(endMs - 60 * dayMs)).toEqual(["info: certificates were renewed"]);

    const embedded = await embed({ tls: files });
    expect(embedded.metrics().certificates).toEqual({ certificateMs: endMs, authorityMs: endMs });
  });

  test("a new certificate is used once it is valid, but a new CA at once", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    let dateMs = Date.UTC(2030, 0, 1);
    const logger = new RecordingLogger();
    const certificates = await Certificates.load(files, {
      clock: new ManualClock(),
      logger,
      dateMs: () => dateMs,
    });
    onTestFinished(() => certificates.close());
    const first = certificates.current;
    const next = otherAuthority.issue("node-1", { from: "300201" });
    const ca = `${first.ca}\n${next.ca}`;
    write({ ...next, ca });
    expect(await certificates.reload()).toBe(true);
    expect(await certificates.reload()).toBe(false);
    expect(certificates.current).toEqual({ ...first, ca });
    expect(logger.lines.filter(({ level }) => level === "error").map(({ fields }) => fields)).toEqual([
      { error: expect.stringMatching(/node\.crt is not valid before Feb +1 .*2030/) },
    ]);
    dateMs = Date.UTC(2030, 1, 2);
    expect(await certificates.reload()).toBe(true);
    expect(certificates.current).toEqual({ ...next, ca });
    // An expired certificate is put back.
    write(authority.issue("node-1", { until: "250101" }));
    await certificates.reload();
    expect(certificates.current.cert).toBe(next.cert);
  });

  test("switches to a certificate when it becomes valid, even without periodic checks", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const clock = new ManualClock();
    const startMs = Date.UTC(2030, 0, 31, 23, 59);
    const certificates = await Certificates.load(
      { ...files, reloadIntervalMs: Number.POSITIVE_INFINITY },
      { clock, logger: new RecordingLogger(), dateMs: () => startMs + clock.nowMs() },
    );
    onTestFinished(() => certificates.close());
    const next = authority.issue("node-1", { from: "300201" });
    write(next);
    expect(await certificates.reload()).toBe(false);
    const renewed = new Promise((resolve) => certificates.onRenewed(resolve));
    await clock.advance(60_000);
    expect(await renewed).toMatchObject({ cert: next.cert });
  });

  test("close cancels the wait for a certificate that is not valid yet", async () => {
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const clock = new ManualClock();
    const options = { clock, logger: new RecordingLogger(), dateMs: () => Date.UTC(2030, 0, 1) };
    for (const isReloading of [false, true]) {
      write(authority.issue("node-1"));
      const certificates = await Certificates.load(files, options);
      const timers = clock.timerCount;
      write(authority.issue("node-1", { from: "300201" }));
      for (let reloads = 0; reloads < 3; reloads += 1) await certificates.reload();
      expect(clock.timerCount).toBe(timers + 1);
      const reloading = isReloading ? certificates.reload() : undefined;
      certificates.close();
      await reloading;
      expect(clock.timerCount).toBe(0);
    }
  });

  test("a client reads its certificates for every new connection", async () => {
    const { files } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const { address } = await embed({ tls: files });
    let identity = otherAuthority.issue("client");
    const client = new PlacementClient({
      endpoints: [`127.0.0.1:${address.port}`],
      tls: () => identity,
      deadlineMs: 1_000,
    });
    onTestFinished(() => client.close());
    await expect(client.members()).rejects.toThrow();
    identity = authority.issue("client");
    expect((await client.members({ deadlineMs: 10_000 })).clusterId).toBe("embedders");
  });
});

describe("invalid TLS configuration", () => {
  const { certificate: ca } = authority;
  const pair = (change: Partial<TlsOptions> = {}, identity: Partial<Identity> = {}): TlsOptions => ({
    ...identityFiles(temporaryFolder(), { ...authority.issue("node-1"), ...identity }).files,
    ...change,
  });

  test.each([
    ["a missing file", () => pair({ keyFile: "nowhere.key" }), /key cannot be read: ENOENT.*nowhere/],
    [
      "the key of a different certificate",
      () => pair({}, { key: authority.issue("node-1").key }),
      /private key/,
    ],
    [
      "a key of another type",
      () => pair({}, { key: authority.issue("node-1", { rsaBits: 2048 }).key }),
      /key types/,
    ],
    [
      "a key that is too short for a handshake",
      () => pair({}, authority.issue("node-1", { rsaBits: 512 })),
      /node\.key/,
    ],
    ["a truncated CA file", () => pair({}, { ca: ca + ca.slice(0, 200) }), /ca\.crt: certificate 2 of 2/],
    ["a CA file with an indented certificate", () => pair({}, { ca: `${ca}  ${ca}` }), /certificate 2 of 2/],
    [
      "CA files that were joined without a line break",
      () => pair({}, { ca: ca.trim() + ca }),
      /certificate 1 of 1/,
    ],
    ["an invalid certificate", () => pair({}, { cert: "hello" }), /no PEM certificate/],
    ["an invalid CA file", () => pair({}, { ca: "hello" }), /ca\.crt: it has no PEM certificate/],
    ["peer names without a CA", () => ({ ...pair({ peerNames: ["a"] }), caFile: undefined }), /--tls-ca/],
    ["an empty list of peer names", () => pair({ peerNames: [] }), /is empty/],
    ["peer names that are no list", () => pair(JSON.parse('{ "peerNames": "node-1" }')), /must be a list/],
  ])("rejects %s", async (_, tls, message) => {
    const refused = embed({ tls: tls() });
    await expect(refused).rejects.toThrow(TlsConfigInvalid);
    await expect(refused).rejects.toThrow(message);
  });

  test("rejects a client certificate without its key", () => {
    const { cert, key, ca } = authority.issue("client");
    const clientWith = (tls: Partial<Identity>) => () =>
      new PlacementClient({ endpoints: ["127.0.0.1:7001"], tls });
    expect(clientWith({ cert, ca })).toThrow("a client's certificate requires a key");
    expect(clientWith({ key, ca })).toThrow("a client's key requires a certificate");
    const other = authority.issue("client");
    expect(clientWith({ cert, key: other.key, ca })).toThrow("are not a certificate and its private key");
  });

  test.each([
    { what: "another issuer", identity: { ...otherAuthority.issue("node-1"), ca }, warnings: 1 },
    { what: "no client usage", identity: authority.issue("node-1", { isForServersOnly: true }), warnings: 1 },
    { what: "no fault", identity: authority.issue("node-1"), warnings: 0 },
  ])("warns $warnings times if the node's certificate has $what", async ({ identity, warnings }) => {
    const logger = new RecordingLogger();
    await embed({ tls: pair({}, identity), logger });
    expect(logger.lines.filter(({ message }) => /does not accept its/.test(message))).toHaveLength(warnings);
  });

  test("accepts a certificate that has only alternative names", async () => {
    const tls = { ...pair({}, authority.issue([])), peerNames: ["localhost"] };
    const { address } = await embed({ tls });
    expect(await callWith(address.port, authority.issue([]))).toBe("embedders");
  });

  test("a client takes its files as buffers", async () => {
    const { address } = await embed({ tls: pair({}, authority.issue("node-1")) });
    const { cert, key } = authority.issue("client");
    const tls = { ca: Buffer.from(ca), cert: Buffer.from(cert), key: Buffer.from(key) };
    expect(await callWith(address.port, tls)).toBe("embedders");
  });

  test("warns if a renewed certificate has lost a name", async () => {
    const logger = new RecordingLogger();
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const embedded = await embed({ tls: files, logger });
    for (const name of ["node-1", "node-2"]) {
      write(authority.issue(name));
      await embedded.reloadTls();
    }
    expect(logger.lines.filter(({ message }) => /lacks names/.test(message))).toMatchObject([
      { fields: { names: ["DNS:node-1"] } },
    ]);
  });

  test("warns at startup and on rotation if the node is not in its own peer names", async () => {
    const logger = new RecordingLogger();
    const { files, write } = identityFiles(temporaryFolder(), authority.issue("node-1"));
    const embedded = await embed({ tls: { ...files, peerNames: ["node-2"] }, logger });
    const warnings = () => logger.lines.filter(({ message }) => /refuse it/.test(message));
    expect(warnings()).toHaveLength(1);
    write(authority.issue("node-3"));
    await embedded.reloadTls();
    expect(warnings()).toHaveLength(2);
  });
});

describe("a node without TLS", () => {
  test("refuses to start on a non-loopback address unless insecurePeers is set", async () => {
    const [port = 0] = await freePorts(1);
    const everywhere = { listen: { host: "0.0.0.0", port } };
    await expect(embed(everywhere)).rejects.toThrow(
      new RegExp(
        `^listen 0\\.0\\.0\\.0:${port} can be reached from other hosts.*--tls-cert.*--insecure-peers`,
      ),
    );
    await expect(embed({ http: { host: "::", port: 0 } })).rejects.toThrow(/^http \[::\]:0 can be reached/);
    await expect(embed({ clients: "0.0.0.0:0" })).rejects.toThrow(/^clients 0\.0\.0\.0:0 can be reached/);
    await expect(embed({ advertise: "node-1.example:7001" })).rejects.toThrow(
      /^advertise node-1\.example:7001/,
    );
    await expect(embed({ members: [{ id: 1n, address: "10.0.0.1:7001" }] })).rejects.toThrow(
      /^advertise 10\.0\.0\.1/,
    );
    const embedded = await embed({ ...everywhere, insecurePeers: true });
    expect(embedded.address.port).toBe(port);
    expect(await embedded.reloadTls()).toBe(false);
  });

  test("only loopback addresses count as local", () => {
    const isAccepted = (host: string): boolean => {
      try {
        requireLoopback({ listen: { host, port: 1 } });
        return true;
      } catch {
        return false;
      }
    };
    expect(
      ["127.0.0.1", "127.9.9.9", "localhost", "::1", "::ffff:127.0.0.1"].filter((host) => !isAccepted(host)),
    ).toEqual([]);
    expect(
      ["0.0.0.0", "::", "10.0.0.1", "128.0.0.1", "127.0.0.1.example", "localhost.example", "fe80::1"].filter(
        isAccepted,
      ),
    ).toEqual([]);
  });

  test("clients are sent to the clients' host or the node's, never their own loopback", () => {
    const at = (address: string, host: string) =>
      clientsAddressAt(address, { clients: { host, port: 2379 } });
    expect(at("node-1:7001", "0.0.0.0")).toBe("node-1:2379");
    expect(at("[fd00::1]:7001", "::")).toBe("[fd00::1]:2379");
    expect(at("10.0.0.1:7001", "192.168.0.1")).toBe("192.168.0.1:2379");
    expect(at("127.0.0.1:7001", "127.0.0.1")).toBe("127.0.0.1:2379");
    expect(at("10.0.0.1:7001", "127.0.0.1")).toBeUndefined();
    expect(clientsAddressAt("10.0.0.1:7001", { clients: undefined })).toBeUndefined();
  });
});
