// Which connections are admitted and which options prevent a start, checked in every combination against simple rules.
// Connections are fake; real ones are tested in test/store/access.cluster.test.ts.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { create, type DescMethod } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { NodeAccess, type NodeAccessOptions, type StoreRules } from "../../../src/server/security/access.js";
import {
  AccessConfigInvalid,
  createToken,
  tokenLines,
} from "../../../src/server/services/access/access-tokens.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";

const dir = mkdtempSync(join(tmpdir(), "raft-node-node-access-"));
const tokensFile = join(dir, "tokens.toml");
const peerTokenFile = join(dir, "peer.token");
const brokenFile = join(dir, "broken");
const peer = createToken("nodes", ["peer"]);
const shop = createToken("shop", ["client"]);
const limited = createToken("carts", ["client"], { prefixes: ["carts/"] });
writeFileSync(tokensFile, [peer, shop, limited].flatMap((token) => tokenLines(token)).join("\n"));
writeFileSync(peerTokenFile, peer.token, { mode: 0o600 });
writeFileSync(brokenFile, "no token", { mode: 0o600 });
afterAll(() => rmSync(dir, { recursive: true, force: true }));

const clock = new ManualClock();
const TLS = { certFile: "node.crt", keyFile: "node.key" };
const HERE = { host: "127.0.0.1", port: 7001 };
const ANYWHERE = { host: "0.0.0.0", port: 7001 };
const BOTH = [false, true];

function load(options: Partial<NodeAccessOptions>): Promise<NodeAccess> {
  return NodeAccess.load({ addresses: { listen: HERE }, hasPeers: true, clock, logger: SILENT, ...options });
}

interface Visitor {
  readonly remoteAddress: string;
  readonly host?: string | undefined;
  readonly certificateNames?: readonly string[] | undefined;
}

/** Returns what a visitor without a token may access. */
function opens({ guard }: NodeAccess, { remoteAddress, host, certificateNames }: Visitor): string {
  const isCertified = certificateNames !== undefined;
  const connection = {
    remoteAddress,
    isCertified,
    isEncrypted: isCertified,
    certificateNames: certificateNames ?? [],
  };
  const isOpen = (method: Parameters<typeof guard>[0]["method"]) => {
    try {
      guard({ method, connection, authorization: undefined, host });
      return true;
    } catch {
      return false;
    }
  };
  const store = isOpen(KvService.method.get);
  const log = isOpen(PlacementCenterService.method.sendRaftMessage);
  return store && log ? "everything" : store ? "the store" : log ? "the log" : "nothing";
}

const LOCAL_ADDRESSES = ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"];
const OTHER_ADDRESSES = ["10.0.0.9", "::ffff:10.0.0.9", "fe80::1", ""];
const LOCAL_NAMES = [
  undefined,
  "localhost",
  "LocalHost:7001",
  "127.0.0.1",
  "127.0.0.1:80",
  "[::1]",
  "[::1]:80",
];
const OTHER_NAMES = [
  "",
  "example.com",
  "localhost.example.com:80",
  "127.0.0.1.example.com",
  "10.0.0.9:7001",
  "[fe80::1]:80",
  "localhost:80:80",
  "localhost@example.com",
];

test("without tokens, trusts certificates and local callers with a local host name", async () => {
  const access = await load({});
  for (const remoteAddress of [...LOCAL_ADDRESSES, ...OTHER_ADDRESSES]) {
    for (const host of [...LOCAL_NAMES, ...OTHER_NAMES]) {
      const isLocal = LOCAL_ADDRESSES.includes(remoteAddress) && LOCAL_NAMES.includes(host);
      const visitor = { remoteAddress, host };
      expect(opens(access, visitor), `${remoteAddress} ${host}`).toBe(isLocal ? "everything" : "nothing");
      expect(opens(access, { ...visitor, certificateNames: ["anybody"] })).toBe("everything");
    }
  }
  access.close();
});

test("with tokens, only a certificate with a peer name may act as a node", async () => {
  for (const peerNames of [undefined, ["node-1", "node-2"]]) {
    const access = await load({ access: { tokensFile }, tls: { ...TLS, caFile: "ca.crt", peerNames } });
    const names = [undefined, [], ["client"], ["node-2"], ["client", "node-1"], ["node-1.example.com"]];
    for (const certificateNames of names) {
      const isNamed = certificateNames?.some((name) => name === "node-1" || name === "node-2") === true;
      const isNode = certificateNames !== undefined && (peerNames === undefined || isNamed);
      for (const remoteAddress of ["127.0.0.1", "10.0.0.9"]) {
        expect(opens(access, { remoteAddress, certificateNames })).toBe(isNode ? "the log" : "nothing");
      }
    }
    access.close();
  }
});

test("a program's services are open to the configured roles, or else only to admins", async () => {
  const { get } = KvService.method;
  const carts = { ...get, parent: { ...KvService, typeName: "shop.v1.Carts" } } as DescMethod;
  const connection = {
    remoteAddress: "10.0.0.9",
    isCertified: false,
    isEncrypted: true,
    certificateNames: [],
  };
  for (const serviceRoles of [undefined, { "shop.v1.Carts": ["client"] as const }]) {
    const access = await load({ access: { tokensFile, peerTokenFile, serviceRoles } });
    const call = () =>
      access.guard({ method: carts, connection, authorization: `Bearer ${shop.token}`, host: undefined });
    if (serviceRoles === undefined) expect(call).toThrow("shop");
    else expect(call).not.toThrow();
    access.close();
  }
});

test.each<[object, string]>([
  [{ tokens: "tokens.toml" }, "access.tokens is not an option"],
  [{ serviceRoles: ["client"] }, "access.serviceRoles must list"],
  [{ serviceRoles: { "shop.v1.Carts": ["clients"] } }, "access.serviceRoles must list"],
])("the access options %j fail the start", async (access, problem) => {
  await expect(load({ access })).rejects.toThrow(problem);
});

/** Warnings about options that admit more or fewer callers than one may expect. */
const WARNINGS = {
  isEncryptedOnly: /^TLS without a CA/,
  isOpen: /^callers without a token have full access/,
  isForeign: /^the peer token of this node is not among its own/,
};

test("a store can customise a rejection", async () => {
  const own = new ConnectError("the store's custom message");
  let isFiltered = false;
  const translateError = () => own;
  const filterRequest = () => isFiltered;
  const rules: StoreRules = { keyUses: () => undefined, translateError, filterRequest };
  const access = await load({ access: { tokensFile, peerTokenFile }, rules: () => rules });
  onTestFinished(() => access.close());
  const method = KvService.method.get;
  const connection = {
    remoteAddress: "10.0.0.9",
    isCertified: false,
    isEncrypted: true,
    certificateNames: [],
  };
  const authorization = `Bearer ${limited.token}`;
  const admission = await access.guard({ method, connection, authorization, host: undefined });
  const request = () => admission?.authorizeRequest?.(create(method.input));
  expect(request).toThrow(own.message);
  isFiltered = true;
  expect(request).not.toThrow();
});

test("a node starts only with sound access options, and admits strangers only by opt-in", async () => {
  let started = 0;
  for (let bits = 0; bits < 2 ** 7; bits += 1) {
    const [hasTokens, hasPeerToken, hasTls, hasAuthority, anonymous, insecurePeers, hasPeers] = Array.from(
      { length: 7 },
      (_, at) => ((bits >> at) & 1) === 1,
    );
    for (const isReachable of BOTH) {
      const options: Partial<NodeAccessOptions> = {
        access: {
          anonymous,
          tokensFile: hasTokens ? tokensFile : undefined,
          peerTokenFile: hasPeerToken ? peerTokenFile : undefined,
        },
        tls: hasTls ? { ...TLS, caFile: hasAuthority ? "ca.crt" : undefined } : undefined,
        insecurePeers,
        hasPeers: hasPeers === true,
        addresses: { listen: HERE, http: undefined, clients: isReachable ? ANYWHERE : undefined },
      };
      const isMutual = hasTls && hasAuthority;
      const knowsNodes = isMutual || hasPeerToken || !hasPeers;
      const knowsClients = isMutual || insecurePeers || !isReachable;
      const isSound = anonymous || (hasTokens ? knowsNodes : knowsClients);
      const logger = new RecordingLogger();
      const access = await load({ ...options, logger }).catch((error: unknown) => error);
      const label = JSON.stringify(options);
      if (!(access instanceof NodeAccess)) {
        expect(access, label).toBeInstanceOf(AccessConfigInvalid);
        expect(isSound, `valid options were rejected: ${label}`).toBe(false);
        continue;
      }
      expect(isSound, label).toBe(true);
      const isOpen = anonymous || (!hasTokens && insecurePeers);
      expect(opens(access, { remoteAddress: "10.0.0.9" }), label).toBe(isOpen ? "everything" : "nothing");
      const warned = Object.entries(WARNINGS).flatMap(([name, words]) =>
        logger.lines.some(({ message }) => words.test(message)) ? name : [],
      );
      const due = {
        isEncryptedOnly: !hasTokens && hasTls && !hasAuthority,
        isOpen: hasTokens && anonymous,
      };
      expect(warned, label).toEqual(Object.entries(due).flatMap(([name, isDue]) => (isDue ? name : [])));
      access.close();
      started += 1;
    }
  }
  expect(started).toBeGreaterThan(100);
  expect(clock.timerCount).toBe(0);
});

test("warns if other nodes will not accept this node's peer token", async () => {
  const foreign = join(dir, "foreign.token");
  for (const [token, isForeign] of [
    [createToken("nodes", ["peer"]), true],
    [shop, true],
    [peer, false],
  ] as const) {
    writeFileSync(foreign, token.token, { mode: 0o600 });
    const logger = new RecordingLogger();
    (await load({ access: { tokensFile, peerTokenFile: foreign }, logger })).close();
    expect(logger.lines.some(({ message }) => WARNINGS.isForeign.test(message))).toBe(isForeign);
  }
});

test.each([
  { tokensFile: brokenFile, peerTokenFile },
  { tokensFile, peerTokenFile: brokenFile },
  { tokensFile, peerTokenFile: join(dir, "nowhere") },
])("leaves no reload timer running if a file is invalid", async (access) => {
  await expect(load({ access })).rejects.toThrow(AccessConfigInvalid);
  expect(clock.timerCount).toBe(0);
});
