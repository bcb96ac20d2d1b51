// What a remote feed does while it is idle, and when its node is replaced, joins or no longer accepts it.

import { Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { recoverNode } from "../../../src/admin/recovery/recover-node.js";
import { connectDatabase as connectPage } from "../../../src/browser.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { NO_LEADER, toConnectError } from "../../../src/protocol/connect-errors.js";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { outOfMemory, tooLarge } from "../../../src/rpc/calls/call.js";
import { refusalOf, transportTo } from "../../support/calls.js";
import { formWithMajority } from "../../support/early-forming.js";
import { collect } from "../../support/iteration.js";
import { addressesFor } from "../../support/nodes.js";
import { SERVERS } from "../../support/own-servers.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { connectShop, PATIENT, type shop, startShop, startShopNode } from "./shop.js";

const TEA = { item: "tea", count: 1 };

describe.each(["a page", "a Node.js client"])("the feed of %s that has had no change yet", (kind) => {
  /** Returns a feed whose two nodes have stopped, and a function that starts the first and writes beyond the feed's position. */
  async function interrupted() {
    const [at, other, http] = await addressesFor(3);
    const [dataDir, otherDir] = [temporaryFolder(), temporaryFolder()];
    const start = (folder: string, members = [at, other]) =>
      startShopNode(at, members, { dataDir: folder, http: http.address });
    const startOther = () => startShopNode(other, [at, other], { dataDir: otherDir });
    const former = await Promise.all([start(dataDir), startOther()]);
    await former[0].commands.add(TEA);
    const db =
      kind === "a page"
        ? connectPage<typeof shop>({ endpoints: [`http://${http.address}`], clusterId: "shop", ...PATIENT })
        : connectShop([at.address]);
    onTestFinished(() => db.close());
    const feed = db.changes();
    await db.queries.count("tea");
    await Promise.all(former.map((replica) => replica.close()));
    const restart = async (folder: string, isAlone: boolean): Promise<void> => {
      const [replica] = await Promise.all(isAlone ? [start(folder, [at])] : [start(folder), startOther()]);
      for (let count = 0; count < 10; count += 1) await replica.commands.add(TEA);
    };
    return { feed, dataDir, restart };
  }

  test("continues after a restart", async () => {
    const { feed, dataDir, restart } = await interrupted();
    await restart(dataDir, false);
    expect((await feed.next()).value).toMatchObject({ result: 2 });
  });

  test("throws ChangesCompacted in a rebuilt cluster", async () => {
    const { feed, restart } = await interrupted();
    await restart(temporaryFolder(), true);
    await expect(feed.next()).rejects.toMatchObject({ name: "ChangesCompacted" });
  });

  test("throws ChangesCompacted after a recovery", async () => {
    const { feed, dataDir, restart } = await interrupted();
    await recoverNode(dataDir, {});
    await restart(dataDir, true);
    await expect(feed.next()).rejects.toMatchObject({ name: "ChangesCompacted" });
  });
});

test("a position is valid on a member that starts for the first time", async () => {
  formWithMajority();
  const members = await addressesFor(3);
  const [one = expect.fail(), two = expect.fail(), late = expect.fail()] = members;
  const [replica] = await Promise.all([startShopNode(one, members), startShopNode(two, members)]);
  await replica.commands.add(TEA);
  const { index: after, historyId } = await createClient(DatabaseService, transportTo(one)).describe({});
  await startShopNode(late, members);
  const client = createClient(DatabaseService, transportTo(late));
  expect(await collect(client.changes({ after, historyId, until: after }))).toMatchObject([{ index: after }]);
});

test("a node that is joining tells a feed to retry, as it does a command", async () => {
  const members = await addressesFor(3);
  const [at = expect.fail()] = members;
  const addresses = members.map(({ address }) => address);
  const joining = Object({ id: undefined, members: undefined, advertise: at.address, addresses });
  await startShopNode(at, members, { ...joining, callBudget: { defaultDeadlineMs: 200 } });
  const client = createClient(DatabaseService, transportTo(at));
  expect(await refusalOf(collect(client.changes({ after: 5n })))).toMatchObject({ reason: "noLeader" });
});

test("a mounted node asks proxies not to buffer its feed", async () => {
  const { replica, address } = await startShop({ listen: false });
  const server = await SERVERS.connectNodeAdapter(replica.adapterOptions(), replica.address.port);
  onTestFinished(() => server.close());
  const onHeader = vi.fn((headers: Headers) => headers.get("x-accel-buffering"));
  await collect(createClient(DatabaseService, transportTo({ address })).changes({ until: 0n }, { onHeader }));
  expect(onHeader).toHaveReturnedWith("no");
});

describe("a feed that has been served", () => {
  const UNKNOWN_TOKEN = new ConnectError("unknown token", Code.Unauthenticated);
  const NO_MEMBER = toConnectError(new ServiceError("notMember", "this node was removed"), "read", NO_LEADER);
  const UNTRUSTED = ConnectError.from(
    Object.assign(new Error("certificate has expired"), { code: "CERT_HAS_EXPIRED" }),
    Code.FailedPrecondition,
  );

  /** Each stream fails with the next of the errors: after its first response if it is one of the first `opened`, or else before. */
  async function failingWith(errors: readonly Error[], opened = 1, deadlineMs = PATIENT.deadlineMs) {
    const { replica, address } = await startShop();
    await replica.commands.add(TEA);
    let streams = 0;
    const failing: Interceptor = (next) => async (request) => {
      const error = request.stream ? errors[streams++] : undefined;
      if (error !== undefined && streams > opened) throw error;
      const response = await next(request);
      if (error === undefined || !response.stream) return response;
      const message = (async function* () {
        for await (const first of response.message) {
          yield first;
          throw error;
        }
      })();
      return { ...response, message };
    };
    const db = connectShop([address], { interceptors: [failing], deadlineMs });
    return collect(db.changes({ after: 0n, until: replica.node.commit }));
  }

  test.each([
    ["its token is replaced", [UNKNOWN_TOKEN]],
    ["its node has no memory", [outOfMemory(), outOfMemory()]],
    [
      "a proxy sends nonsense",
      [new ConnectError("protocol error: invalid end stream", Code.InvalidArgument)],
    ],
  ])("continues when %s", async (_, errors) => {
    expect(await failingWith(errors)).toMatchObject([{ result: 1 }]);
  });

  test.each([
    ["its token is refused again", [UNKNOWN_TOKEN, UNKNOWN_TOKEN], 1],
    ["each stream is ended for its token", [UNKNOWN_TOKEN, UNKNOWN_TOKEN], 2],
    ["a change is too large", [tooLarge("writeMaxBytes", 1)], 1],
    ["it does not trust its node's certificate", [UNTRUSTED], 1],
  ])("ends when %s", async (_, errors, opened) => {
    await expect(failingWith(errors, opened)).rejects.toThrow(errors[0]?.rawMessage);
  });

  test.each([
    ["its node lacks the service", new ConnectError("HTTP 404", Code.Unimplemented), "option expose"],
    ["its node is no member", NO_MEMBER, "was removed"],
    ["an interceptor throws", new Error("logged out"), "logged out"],
  ])("ends when, for the client's deadline, %s", async (_, error, message) => {
    // The pauses between this many streams add up to more than the deadline.
    await expect(failingWith(Array(15).fill(error), 1, 2_000)).rejects.toThrow(message);
  });
});

describe("the tables of a feed", () => {
  function warningsAbout(word: string) {
    const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => {});
    onTestFinished(() => warn.mockRestore());
    return () => warn.mock.calls.filter(([message]) => String(message).includes(word));
  }

  test.each(["replica", "db"] as const)("can be selected on a %s, and in no other way", async (side) => {
    const started = await startShop();
    const { commands, node } = started.replica;
    await commands.note("a");
    await commands.add(TEA);
    await commands.note("b");
    const changesOf = async (options: object) =>
      collect<unknown>(started[side].changes({ after: 0n, until: node.commit, ...options }));
    expect(await changesOf({ tables: ["stock"] })).toMatchObject([
      { command: "add", rows: [{ table: "stock" }] },
    ]);
    await expect(changesOf({ tables: ["stok"] })).rejects.toThrow("stok");
    for (const tables of [[], "stock", new Set(["stock"])])
      await expect(changesOf({ tables })).rejects.toThrow("one or more tables");
    for (const name of ["prefix", "table"])
      await expect(changesOf({ [name]: "stock" })).rejects.toThrow(`no option ${name}`);
    await expect(changesOf({ tabels: ["stock"] })).rejects.toThrow("no option tabels");
    for (const name of ["from", "since"])
      await expect(changesOf({ after: undefined, [name]: 0n })).rejects.toThrow("pass the position as after");
    for (const options of ["stock", ["stock"], 0n])
      expect(() => started[side].changes(options as never)).toThrow("must be an object");
    expect(await changesOf({ label: "audit", from: "billing" })).toHaveLength(3);
  });

  test("decide which node serves it", async () => {
    const members = await addressesFor(2);
    const tables = ["stock", "notes"] as const;
    const [first] = await Promise.all(
      members.map((at, n) => startShopNode(at, members, { expose: { changes: tables.slice(n, n + 1) } })),
    );
    await first?.commands.add(TEA);
    await first?.commands.note("a");
    const db = connectShop(members.map(({ address }) => address));
    for (const table of tables)
      expect((await db.changes({ after: 0n, tables: [table] }).next()).value).toMatchObject({
        rows: [{ table }],
      });
  });

  test("cause a warning if they were not named, and a deployment adds one", async () => {
    const warnings = warningsAbout("secrets");
    const [at] = await addressesFor(1);
    const dataDir = temporaryFolder();
    const before = await startShopNode(at, [at], { dataDir });
    await before.commands.add(TEA);
    const feed = connectShop([at.address]).changes({ after: 0n });
    await feed.next();
    await before.close();
    const after = await startShopNode(at, [at], {
      dataDir,
      expose: { changes: ["stock", "notes", "secrets"] },
    });
    await after.commands.add(TEA);
    await feed.next();
    await expect.poll(warnings).toHaveLength(1);
  });
});
