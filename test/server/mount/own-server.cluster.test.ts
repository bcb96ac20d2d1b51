// Nodes without a listener of their own, mounted into stock servers.

import { writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";
import { Code, ConnectError, type ConnectRouter, createClient, type Interceptor } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { PlacementCenterService, RaftMetricsService, translateErrors } from "../../../src/advanced.js";
import { type EmbedOptions, forwardToLeader, type RaftGroup } from "../../../src/index.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { errorOf, PROTOCOLS, refusalOf, transportTo } from "../../support/calls.js";
import { gate } from "../../support/gate.js";
import {
  addressesFor,
  leaderOf,
  onceAllRespond,
  startHost,
  startWords,
  type TestAddress,
  TICK_MS,
} from "../../support/nodes.js";
import { type OwnServer, SERVERS } from "../../support/own-servers.js";
import { portOf } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { Topics } from "../services/own-service.js";

type Options = Partial<EmbedOptions<TextStateMachine>>;

const PATIENT = { deadlineMs: 30_000 };

async function closedWithTest(starting: Promise<OwnServer>): Promise<void> {
  const server = await starting;
  onTestFinished(() => server.close());
}

function unmounted(at: TestAddress, options: Options = {}) {
  return startWords(at, { listen: false, advertise: at.address, shutdownGraceMs: 0, ...options });
}

async function single(options: Options = {}) {
  const [at] = await addressesFor(1);
  return { at, replica: await unmounted(at, { members: [at], ...options }) };
}

function topicRoutes(replica: RaftGroup<TextStateMachine>) {
  const create = () => ({ value: `group ${replica.groupId}, node ${replica.node.id}` });
  return (router: ConnectRouter) =>
    void router.service(Topics, forwardToLeader(replica, Topics, { create, touch: create }));
}

describe.each(Object.entries(SERVERS))("on %s", (_, serve) => {
  test("nodes write, read, forward, and send a snapshot to a new member", async () => {
    const addresses = await addressesFor(3);
    const members = addresses.slice(0, 2);
    const nodes = await Promise.all(
      addresses.map(async (at) => {
        const own = members.includes(at) ? { members } : {};
        const replica = await unmounted(at, { ...own, routes: topicRoutes, compaction: { keepEntries: 0 } });
        await closedWithTest(serve(replica.adapterOptions(), portOf(at.address)));
        return replica;
      }),
    );
    const leader = await leaderOf(nodes.slice(0, 2));
    const [follower, joiner] = nodes.filter((each) => each !== leader);
    if (follower === undefined || joiner === undefined) throw new Error("expected three nodes");
    const text = "word".repeat(250_000);
    await follower.write(text, PATIENT);
    expect(await follower.read((state) => state.text.length, PATIENT)).toBe(text.length);
    for (const protocol of PROTOCOLS) {
      const { value } = await createClient(Topics, transportTo(follower, protocol)).create({});
      expect(value).toBe(`group 0, node ${leader.node.id}`);
    }

    await leader.node.takeSnapshot();
    await leader.node.compact();
    await onceAllRespond(() => leader.node.addLearner(3n, addresses[2]?.address ?? ""));
    await expect.poll(() => joiner.stateMachine.text.length).toBe(text.length);
    await expect.poll(() => joiner.metrics().node.counters.snapshotsInstalled).toBeGreaterThan(0);
  });

  test("a gRPC caller gets the code of an error whose message is long and malformed", async () => {
    const create = (): never => {
      throw new ConnectError("\ud83d is taken, ".repeat(1_000), Code.AlreadyExists);
    };
    const { at, replica } = await single({
      routes: () => (router) => void router.service(Topics, { create }),
    });
    await closedWithTest(serve(replica.adapterOptions(), portOf(at.address)));
    const { code, metadata } = await errorOf(createClient(Topics, transportTo(at, "gRPC")).create({}));
    expect(code).toBe(Code.AlreadyExists);
    expect(metadata.get("grpc-message")?.length).toBeLessThan(8_000);
  });

  test("the command operates a node with one group", async () => {
    const { at, replica } = await single();
    await closedWithTest(serve(replica.adapterOptions(), portOf(at.address)));
    await replica.write("a", PATIENT);
    const backup = join(temporaryFolder(), "backup");
    for (const command of [["status"], ["member", "list"], ["compact"], ["snapshot", "save", backup]]) {
      const { status, notes } = await runInProcess(...command, "-e", at.address, "--deadline-ms", "30000");
      expect(status, notes).toBe(0);
    }
  });

  test("calls reach groups that were created after the server started", async () => {
    const members = await addressesFor(2);
    const hosts = await Promise.all(
      members.map(async (at) => {
        const host = await startHost(at, {
          listen: false,
          advertise: at.address,
          balanceLeaders: false,
          group: () => ({
            stateMachine: () => new TextStateMachine(),
            routes: topicRoutes,
            tickIntervalMs: TICK_MS,
          }),
        });
        await closedWithTest(serve(host.adapterOptions({ services: [Topics] }), portOf(at.address)));
        return host;
      }),
    );
    const groups = await Promise.all(hosts.map((host) => host.createGroup({ id: 7, members })));
    for (const group of groups) await group.write("a", PATIENT);
    for (const group of groups) expect(await group.read(({ text }) => text, PATIENT)).toBe("aa");
    for (const at of members) {
      const inGroup = (id: string) =>
        createClient(Topics, transportTo(at)).create({}, { headers: { "raft-group": id } });
      expect((await inGroup("7")).value).toBe(`group 7, node ${groups[0]?.node.leaderId}`);
      expect((await refusalOf(inGroup("8"))).reason).toBe("unknownGroup");
      expect((await errorOf(inGroup("seven"))).code).toBe(Code.InvalidArgument);
      expect((await errorOf(inGroup("0"))).code).toBe(Code.Unimplemented);
    }
  });

  test("callers need a token, peers the cluster's id, and a closed node refuses both", async () => {
    const admin = createToken("operators", ["admin", "peer"]);
    const tokensFile = join(temporaryFolder(), "tokens.toml");
    writeFileSync(tokensFile, tokenLines(admin).join("\n"));
    const { at, replica } = await single({ access: { tokensFile }, routes: topicRoutes });
    await closedWithTest(serve(replica.adapterOptions(), portOf(at.address)));
    const headers = { authorization: `Bearer ${admin.token}` };
    for (const protocol of PROTOCOLS) {
      const topics = createClient(Topics, transportTo(at, protocol));
      expect((await refusalOf(topics.create({}))).reason).toBe("unauthenticated");
      const watch = topics.watch({})[Symbol.asyncIterator]();
      expect((await refusalOf(watch.next())).reason).toBe("unauthenticated");
      await topics.create({}, { headers });
    }
    const peer = createClient(PlacementCenterService, transportTo(at));
    const otherCluster = { headers: { ...headers, "raft-cluster-id": "other", "raft-from": "2" } };
    expect((await errorOf(peer.sendRaftMessage({}, otherCluster))).rawMessage).toContain(
      "belongs to cluster",
    );
    await replica.close();
    expect((await refusalOf(peer.sendRaftMessage({}, otherCluster))).reason).toBe("shuttingDown");
  });
});

test("the server's own services forward to the leader and keep interceptor errors", async () => {
  const refusesAtLeader: Interceptor = (next) => (request) =>
    request.header.has("raft-forwarded") && request.method.name === "Touch"
      ? Promise.reject(new ConnectError("over quota", Code.ResourceExhausted))
      : next(request);
  const members = await addressesFor(2);
  const nodes = await Promise.all(
    members.map(async (at) => {
      const replica = await unmounted(at, { members });
      const raft = replica.adapterOptions();
      const routes = (router: ConnectRouter): void => {
        raft.routes(router);
        topicRoutes(replica)(router);
      };
      const options = { ...raft, routes, interceptors: [translateErrors(replica), refusesAtLeader] };
      await closedWithTest(SERVERS.connectNodeAdapter(options, portOf(at.address)));
      return replica;
    }),
  );
  const leader = await leaderOf(nodes);
  const client = createClient(Topics, transportTo(nodes.find((each) => each !== leader) ?? leader));
  expect((await client.create({})).value).toBe(`group 0, node ${leader.node.id}`);
  expect(await errorOf(client.touch({}))).toMatchObject({ code: Code.ResourceExhausted, details: [] });
});

test("many calls in flight cause no warning of a listener leak", async () => {
  const CALLS = 20;
  let arrived = 0;
  const { open, opened } = gate();
  const create = async () => {
    arrived += 1;
    if (arrived === CALLS) open();
    return opened.then(() => ({}));
  };
  const { at, replica } = await single({ routes: () => (router) => router.service(Topics, { create }) });
  await closedWithTest(SERVERS.connectNodeAdapter(replica.adapterOptions(), portOf(at.address)));
  const client = createClient(Topics, transportTo(at));
  expect(await Promise.all(Array.from({ length: CALLS }, () => client.create({})))).toHaveLength(CALLS);
});

test("without `contextValues`, calls fail naming the option, but probes work", async () => {
  const { at, replica } = await single();
  const { routes, fallback } = replica.adapterOptions();
  await closedWithTest(SERVERS.connectNodeAdapter({ routes, fallback }, portOf(at.address)));
  const error = await errorOf(createClient(RaftMetricsService, transportTo(at)).metrics({}));
  expect(error.rawMessage).toContain("contextValues");
  const session = connect(`http://${at.address}`);
  onTestFinished(() => session.destroy());
  const response = new Promise((resolve) => session.request({ ":path": "/livez" }).on("response", resolve));
  expect(await response).toMatchObject({ ":status": 200 });
});

test("a node with mutual TLS refuses calls that its server has not verified", async () => {
  const identity = createAuthority("the cluster's authority").issue("node");
  const folder = temporaryFolder();
  const [certFile = "", keyFile = "", caFile = ""] = (["cert", "key", "ca"] as const).map((name) => {
    writeFileSync(join(folder, name), identity[name]);
    return join(folder, name);
  });
  const { at, replica } = await single({ tls: { certFile, keyFile, caFile, peerNames: ["node"] } });
  const [plain] = await addressesFor(1);
  const tls = { ...identity, requestCert: true, rejectUnauthorized: false };
  await closedWithTest(SERVERS.connectNodeAdapter(replica.adapterOptions(), portOf(at.address), tls));
  await closedWithTest(SERVERS.connectNodeAdapter(replica.adapterOptions(), portOf(plain.address)));
  const call = (nodeOptions: object) => {
    const transport = createConnectTransport({
      baseUrl: `https://${at.address}`,
      httpVersion: "2",
      nodeOptions,
    });
    return createClient(RaftMetricsService, transport).metrics({});
  };
  expect((await call(identity)).id).toBe(1n);
  expect((await errorOf(call({ ca: identity.ca }))).code).toBe(Code.Unauthenticated);
  const error = await errorOf(createClient(RaftMetricsService, transportTo(plain)).metrics({}));
  expect(error.rawMessage).toContain("must use TLS");
});

test.each([
  [undefined, /advertise must be/],
  ["node-1.example:7001", /can be reached from other hosts/],
])("`listen: false` with advertise %s is refused at the start", async (advertise, message) => {
  await expect(unmounted({ id: 1n, address: "127.0.0.1:1" }, { advertise })).rejects.toThrow(message);
});
