// The recipe for tenants on three nodes. With OLDER_CHECKOUT, the path of a built release, that release's client takes part too.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { fromJson, type JsonObject, toJson } from "@bufbuild/protobuf";
import { ValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, createClient, type Transport } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { expect, expectTypeOf, onTestFinished, test } from "vitest";
import { expose, machine } from "../../../examples/database/tenants.js";
import { connectDatabase } from "../../../src/client.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { collect } from "../../support/iteration.js";
import { startCluster } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { PATIENT } from "./shop.js";

const { OLDER_CHECKOUT } = process.env;
const older: typeof connectDatabase | undefined =
  OLDER_CHECKOUT && (await import(join(OLDER_CHECKOUT, "dist", "client.js"))).connectDatabase;

const TOKENS = {
  a: createToken("tenant-a", ["client"]),
  b: createToken("tenant-b", ["client"]),
  worker: createToken("worker", ["client"]),
  peer: createToken("peer", ["peer"]),
};
const DENIED = { code: Code.PermissionDenied };

type NoteId = { tenant?: string; title: string };

interface Tenant {
  write(note: NoteId & { text: string }, idempotencyKey: string): Promise<unknown>;
  read(id: NoteId): Promise<unknown>;
  follow(): Promise<unknown>;
}

function typedTenant(connect: typeof connectDatabase, address: string, token: string): Tenant {
  const db = connect<typeof machine, typeof expose>({ endpoints: [address], token, ...PATIENT });
  onTestFinished(() => db.close());
  return {
    write: (note, idempotencyKey) => db.commands.write(note, { idempotencyKey }),
    read: (id) => db.queries.note(id),
    follow: () => db.changes({ after: 0n }).next(),
  };
}

function plainTenant(transport: Transport, token: string): Tenant {
  const client = createClient(DatabaseService, transport);
  const options = { headers: { authorization: `Bearer ${token}` }, timeoutMs: PATIENT.deadlineMs };
  const argumentOf = (json: JsonObject) => ({ case: "input", value: fromJson(ValueSchema, json) }) as const;
  return {
    write: (note, idempotencyKey) =>
      client.command({ name: "write", argument: argumentOf(note), idempotencyKey }, options),
    async read(id) {
      const { result } = await client.query({ name: "note", argument: argumentOf(id) }, options);
      return result && toJson(ValueSchema, result);
    },
    follow: () => collect(client.changes({ after: 0n }, options)),
  };
}

/** Returns one function for each way to call a node. */
function waysTo(address: string): ((token: string) => Tenant)[] {
  const baseUrl = `http://${address}`;
  const transports = [
    createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: false }),
    createGrpcTransport({ baseUrl }),
  ];
  return [
    ...[connectDatabase, ...(older ? [older] : [])].map(
      (connect) => (token: string) => typedTenant(connect, address, token),
    ),
    ...transports.map((transport) => (token: string) => plainTenant(transport, token)),
  ];
}

async function startNotes() {
  const folder = temporaryFolder();
  const access = { tokensFile: join(folder, "tokens.toml"), peerTokenFile: join(folder, "peer.token") };
  writeFileSync(access.tokensFile, Object.values(TOKENS).flatMap(tokenLines).join("\n"));
  writeFileSync(access.peerTokenFile, TOKENS.peer.token, { mode: 0o600 });
  const { replicas, endpoints } = await startCluster(3, { clusterId: "notes", machine, expose, access });
  return { nodes: replicas.map(({ node }) => node), endpoints };
}

async function expectSeparate(owner: Tenant, ownerName: string, other: Tenant, title: string): Promise<void> {
  const id = { tenant: ownerName, title };
  await owner.write({ ...id, text: "secret" }, title);
  await expect(other.read(id)).rejects.toThrow("there is no note");
  await expect(other.write({ ...id, text: "secret" }, title)).rejects.toThrow("already used");
  await expect(other.follow()).rejects.toMatchObject(DENIED);
  await other.write({ ...id, text: "forged" }, `${title} again`);
  expect([await owner.read({ title }), await other.read({ title })]).toEqual(["secret", "forged"]);
}

test("no tenant reaches another's rows, results or feed, on any node or protocol, while leaders change", async () => {
  const { nodes, endpoints } = await startNotes();
  const worker = connectDatabase<typeof machine, typeof expose>({
    endpoints,
    token: TOKENS.worker.token,
    ...PATIENT,
  });
  onTestFinished(() => worker.close());
  const ways = endpoints.flatMap(waysTo);
  const tryAll = (round: number) =>
    ways.map(async (connect, at) => {
      const [a, b] = [connect(TOKENS.a.token), connect(TOKENS.b.token)];
      await expectSeparate(a, "tenant-a", b, `a ${round} ${at}`);
      await expectSeparate(b, "tenant-b", a, `b ${round} ${at}`);
    });
  const changeLeader = () =>
    expect.poll(() => nodes.find(({ isLeader }) => isLeader)?.transferLeadership()).toBeDefined();
  await Promise.all(tryAll(0));
  for (const round of [1, 2]) await Promise.all([...tryAll(round), changeLeader()]);

  const id = { tenant: "tenant-a", title: "a 0 0" };
  await expect(worker.commands.write({ ...id, text: "" })).rejects.toMatchObject(DENIED);
  await expect(worker.commands.remove({ title: id.title })).rejects.toMatchObject({
    code: "invalidArgument",
  });
  const feed = worker.changes();
  await worker.commands.remove(id);
  for await (const change of feed) {
    expectTypeOf<(typeof change)["input" | "result"]>().toBeNever();
    expect(Object.keys(change)).toEqual(["index", "now", "command", "rows"]);
    expect(change.rows).toMatchObject([{ key: [id.tenant, id.title], deleted: true }]);
    break;
  }
});
