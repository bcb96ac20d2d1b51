// The warnings of a node and of `doctor` about callers that can reach more than the node lists.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { PlacementService } from "../../../examples/placement-center/gen/placement_pb.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { expose, shop, startShop } from "../../database/client/shop.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

function securityFiles() {
  const folder = temporaryFolder();
  const file = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text);
    return join(folder, name);
  };
  const { cert, key, ca } = createAuthority("authority").issue("node");
  const admin = createToken("me", ["admin"]);
  return {
    tls: { certFile: file("node.crt", cert), keyFile: file("node.key", key), caFile: file("ca.crt", ca) },
    access: { tokensFile: file("tokens.toml", tokenLines(admin).join("\n")) },
    adminFile: file("me.token", admin.token),
  };
}

type Files = ReturnType<typeof securityFiles>;
type Options = NonNullable<Parameters<typeof startShop>[0]>;

const PAGES = { http: "127.0.0.1:0", allowedOrigins: ["https://app.example"] };

function actionsIn({ lines }: RecordingLogger): string[] {
  return lines.filter(({ fields }) => "needsAction" in fields).map(({ message }) => message);
}

async function accessFindings(address: string, ...flags: string[]): Promise<string[]> {
  const { lines } = await runInProcess("doctor", "--json", "--wait-ms", "60000", "-e", address, ...flags);
  const { healthy, findings } = JSON.parse(lines.join(""));
  expect(healthy).toBe(true);
  return findings.flatMap(({ check, says }: Record<string, string>) => (check === "access" ? says : []));
}

test.for<[string, (files: Files) => Options, string?, string?]>([
  [
    "expose for anonymous callers",
    () => ({ access: { anonymous: true } }),
    "expose does not limit",
    "without a token",
  ],
  [
    "allowedOrigins alone",
    () => ({ ...PAGES, expose: undefined }),
    "allowedOrigins does not limit",
    "no tokens",
  ],
  ["allowedOrigins with expose", () => PAGES],
  ["expose with peer names", ({ tls }) => ({ tls: { ...tls, peerNames: ["node"] } })],
  ["expose on a trusted network", () => ({ insecurePeers: true })],
  [
    "optional tokens",
    ({ access }) => ({ access: { ...access, anonymous: true } }),
    "without a token",
    "without a token",
  ],
  [
    "tokens and peer names",
    ({ access, tls }) => ({ ...PAGES, access, tls: { ...tls, peerNames: ["node"] } }),
  ],
  ["expose for its own machine", () => ({})],
  ["neither option", () => ({ insecurePeers: true, expose: undefined })],
])("the log and doctor warn once if callers can reach all data: %s", async ([, optionsOf, logged, found]) => {
  const files = securityFiles();
  const [options, logger] = [optionsOf(files), new RecordingLogger()];
  const { address } = await startShop({ ...options, logger });
  const { caFile, certFile, keyFile } = files.tls;
  const tls = options.tls ? ["--tls-ca", caFile, "--tls-cert", certFile, "--tls-key", keyFile] : [];
  const only = (text: string | undefined) => (text === undefined ? [] : [expect.stringContaining(text)]);
  expect(actionsIn(logger)).toEqual(only(logged));
  expect(await accessFindings(address, "--token-file", files.adminFile, ...tls)).toEqual(only(found));
});

test("a node with many groups warns once, and so does doctor", async () => {
  const members = await addressesFor(1);
  const [{ address }] = members;
  const logger = new RecordingLogger();
  const host = await startHost(members[0], {
    clusterId: "shop",
    access: { anonymous: true },
    machine: shop,
    expose,
    logger,
  });
  for (const id of [1, 2]) await host.createGroup({ id, members });
  expect(actionsIn(logger)).toEqual([expect.stringContaining("expose does not limit")]);
  expect(await accessFindings(address)).toEqual([expect.stringContaining("without a token")]);
});

test.for<[string, (files: Files) => Options]>([
  ["expose", ({ tls }) => ({ tls })],
  ["tokens", ({ tls, access }) => ({ tls, access, expose: undefined })],
  ["separate files of the same CA", ({ tls }) => ({ tls: { ...tls, peer: tls } })],
])("a node does not start if a client's certificate could bypass its limit: %s", async ([, optionsOf]) => {
  await expect(startShop(optionsOf(securityFiles()))).rejects.toThrow(/could act as a node.*peerNames/);
});

test("a group with its own list does not open if a client's certificate could bypass it", async () => {
  const members = await addressesFor(1);
  const host = await startHost(members[0], {
    tls: securityFiles().tls,
    machine: shop,
    group: () => ({ expose }),
  });
  await expect(host.createGroup({ id: 1, members })).rejects.toThrow(/could act as a node.*peerNames/);
});

test("a node warns of the unknown names in tls and serviceRoles, and refuses those that would admit more callers", async () => {
  const { tls, access } = securityFiles();
  const logger = new RecordingLogger();
  const mistakes = { optionalClientCerts: true, cafile: "ca.crt", unset: undefined };
  const peer = { ...securityFiles().tls, crlFile: "revoked.crl" };
  const names = [
    "KvService",
    "raftnode.v1.KvServce",
    "raftnode.v1.TableService",
    "shop.v1.KvService",
    "raftnode.v1.CallService",
  ];
  const serviceRoles = Object.fromEntries(names.map((name) => [name, ["admin"] as const]));
  await startShop({ tls: { ...tls, ...mistakes, peer }, access: { ...access, serviceRoles }, logger });
  expect(actionsIn(logger)).toEqual(
    [
      /^tls.optionalClientCerts is not an option.*optionalClientCertificates/,
      /^tls.cafile is not an option.*did you mean caFile/,
      /^tls.peer.crlFile is not an option/,
      /has KvService.*did you mean raftnode.v1.KvService/,
      /has raftnode.v1.KvServce.*did you mean raftnode.v1.KvService/,
      /has raftnode.v1.CallService.*remove it/,
    ].map((pattern) => expect.stringMatching(pattern)),
  );
  const { caFile, ...withoutCa } = tls;
  await expect(startShop({ tls: Object({ ...withoutCa, cafile: caFile }) })).rejects.toThrow(
    "did you mean caFile",
  );
  const withPeerName = Object({ ...tls, peerName: ["node"] });
  await expect(startShop({ tls: withPeerName, expose: undefined })).rejects.toThrow("did you mean peerNames");
  const misspelt = { anonymous: false, tokenFile: access.tokensFile };
  await expect(startShop({ access: misspelt })).rejects.toThrow("access.tokenFile is not an option");
});

test("a node does not start if its peer names are only in tls.peer", async () => {
  const { tls } = securityFiles();
  const peer = { ...securityFiles().tls, peerNames: ["node"] };
  await expect(startShop({ tls: { ...tls, peer } })).rejects.toThrow("move it to tls.peerNames");
  await startShop({ tls: { ...tls, peer, peerNames: peer.peerNames } });
});

function reserving(...names: string[]): Options {
  return {
    access: { serviceRoles: Object.fromEntries(names.map((name) => [name, ["admin"] as const])) },
    routes: () => (router) => router.service(PlacementService, {}),
  };
}

test.for([
  ["DatabaseService", "raftnode.v1.DatabaseService"],
  ["raftnode.v1.DatabaseServce", "raftnode.v1.DatabaseService"],
  ["raftnode.v1.DatabaseService.Query", "raftnode.v1.DatabaseService"],
  ["PlacementService", "placement.PlacementService"],
  ["placement.placementService", "placement.PlacementService"],
  ["placement.PlacementService/CreateTopic", "placement.PlacementService"],
] as const)("a node does not start if serviceRoles has %s in place of %s", async ([name, meant]) => {
  await expect(startShop(reserving(name))).rejects.toThrow(
    `has ${name}, which restricts nothing: list ${meant}`,
  );
});

test("a node does not start if serviceRoles lists a method beside its service", async () => {
  const options = reserving("placement.PlacementService", "placement.PlacementService/CreateTopic");
  await expect(startShop(options)).rejects.toThrow("restricts nothing");
});

test("a typo in serviceRoles keeps a node from starting, and a group of a host from opening", async () => {
  const { access, routes } = reserving("placement.PlacementServce");
  const refusal = "leaves placement.PlacementService open to every caller";
  await expect(startShop({ access, routes })).rejects.toThrow(refusal);
  const members = await addressesFor(1);
  const host = await startHost(members[0], { machine: shop, access, group: () => ({ routes }) });
  await expect(host.createGroup({ id: 1, members })).rejects.toThrow(refusal);
});

test("serviceRoles that a node would ignore keep it from starting, and a group of a host from opening", async () => {
  const { access, routes } = reserving(PlacementService.typeName);
  const advice = "write access: { serviceRoles }";
  await expect(startShop({ routes, ...access })).rejects.toThrow(advice);
  await expect(startShop(Object({ routes, acess: access }))).rejects.toThrow(advice);
  const serviceRoles = Object(new Map([[PlacementService.typeName, ["admin"]]]));
  await expect(startShop({ routes, access: { serviceRoles } })).rejects.toThrow("Object.fromEntries");
  const members = await addressesFor(1);
  const host = await startHost(members[0], { machine: shop, group: () => ({ routes, access }) });
  await expect(host.createGroup({ id: 1, members })).rejects.toThrow("as access: { serviceRoles }");
  await startShop({ routes, access, ...access });
});

test("a node does not start if anonymous would open a service that serviceRoles reserves", async () => {
  const { access, routes } = reserving(PlacementService.typeName);
  await expect(startShop({ access: { ...access, anonymous: true }, routes })).rejects.toThrow(
    "remove one of them",
  );
});

test("serviceRoles may list services that this node does not serve, if it lists those that it does", async () => {
  const similar = [
    PlacementService.typeName,
    "placement.PlacementService2",
    "placement.PlacementService.v2.Admin",
    "shop.DatabaseService",
    "raftnode.v1.CallService",
    "raftnode.v1.callService",
  ];
  await expect(startShop(reserving(...similar, "raftnode.v1.KvService"))).resolves.toBeDefined();
});
