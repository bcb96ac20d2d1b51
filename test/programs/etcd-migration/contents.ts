// Fills a server through etcd's API, and reads back everything that a client can see of it.

import { createHash } from "node:crypto";
import { createClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Permission_Type } from "../../../src/gen/etcd/auth_pb.js";
import { Auth, KV, Lease, Watch, type WatchResponse } from "../../../src/gen/etcd/rpc_pb.js";
import { type JsonValue, toJson } from "../../../src/raft/core/json-view.js";

export const PASSWORDS = { root: "root-secret", shop: "päss wörd" } as const;
export const LEASES = [7n, 0x694d_8f3a_1c2b_0001n, -5n] as const;
/** The revision to which `fill` compacts. It is a deletion, which some versions of etcd remove. */
export const COMPACTED = 10n;
const EVERY_KEY = { key: Buffer.from([0]), rangeEnd: Buffer.from([0]) };

export type EtcdApi = ReturnType<typeof connect>;

export function connect(endpoint: string, token?: string) {
  const authorize: Interceptor = (next) => (request) => {
    if (token !== undefined) request.header.set("token", token);
    return next(request);
  };
  const transport = createGrpcTransport({ baseUrl: `http://${endpoint}`, interceptors: [authorize] });
  return {
    kv: createClient(KV, transport),
    lease: createClient(Lease, transport),
    auth: createClient(Auth, transport),
    watch: createClient(Watch, transport),
  };
}

export async function logIn(endpoint: string, name: keyof typeof PASSWORDS): Promise<EtcdApi> {
  const { token } = await connect(endpoint).auth.authenticate({ name, password: PASSWORDS[name] });
  return connect(endpoint, token);
}

/**
 * Writes every kind of key and change, leases and users, and enables authentication.
 * @param compact whether to compact the history in the middle
 */
export async function fill({ kv, lease, auth }: EtcdApi, compact: boolean): Promise<void> {
  const put = (key: string | Buffer, value: string, leaseId = 0n) =>
    kv.put({ key: Buffer.from(key), value: Buffer.from(value), lease: leaseId });
  const remove = (key: string, rangeEnd = "") =>
    kv.deleteRange({ key: Buffer.from(key), rangeEnd: Buffer.from(rangeEnd) });
  const long = "long/".padEnd(3_000, "k");
  for (const ID of [...LEASES, 99n]) await lease.leaseGrant({ ID, TTL: 3_600n });
  for (const value of ["1", "2", ""]) await put("shop/changed", value);
  const success = Array.from({ length: 100 }, (_, at) => ({
    request: {
      case: "requestPut" as const,
      value: { key: Buffer.from(`many/${(at * 37) % 100}`), value: Buffer.alloc(100, at) },
    },
  }));
  await kv.txn({ success });
  for (const end of ["b", "a", "c"]) await put(long + end, end);
  await put("shop/again", "first life");
  await remove("shop/again");
  if (compact) await kv.compact({ revision: COMPACTED, physical: true });
  await put("shop/again", "second life");
  await put("shop/changed", "4");
  await put(Buffer.from([0xff, 0, 0xc3]), "binary");
  await put("größe", "x".repeat(20_000));
  await put("größe", "y".repeat(9_000));
  await put(`${long}a`, "changed");
  await remove(`${long}c`);
  for (const id of [...LEASES, 99n]) await put(`leased/${id}`, "", id);
  await put("leased/moved", "", 99n);
  await put("leased/moved", "", 7n);
  await lease.leaseRevoke({ ID: 99n });
  await remove("many/2", "many/7");

  for (const name of ["root", "shop"] as const) {
    await auth.userAdd({ name, password: PASSWORDS[name] });
    await auth.roleAdd({ name });
    await auth.userGrantRole({ user: name, role: name });
  }
  await auth.userAdd({ name: "certified", options: { noPassword: true } });
  const shop = { key: Buffer.from("shop/"), rangeEnd: Buffer.from("shop0") };
  for (const perm of [{ ...shop, permType: Permission_Type.READWRITE }, { key: Buffer.from("größe") }]) {
    await auth.roleGrantPermission({ name: "shop", perm });
  }
  await auth.authEnable({});
}

/** Reads the keys at every revision after `compacted`, the events of these revisions, the leases, and the users. */
export async function observe(api: EtcdApi, compacted: bigint): Promise<JsonValue> {
  const { kv, lease, auth } = api;
  const { kvs, header } = await kv.range(EVERY_KEY);
  const revision = header?.revision ?? 0n;
  const earlier: string[] = [];
  for (let at = compacted || 1n; at < revision; at += 1n) {
    const state = toJson((await kv.range({ ...EVERY_KEY, revision: at })).kvs);
    earlier.push(createHash("sha256").update(JSON.stringify(state)).digest("hex"));
  }
  const events: WatchResponse["events"] = [];
  for await (const response of watchFrom(api, compacted + 1n)) {
    if (response.canceled) throw new Error(`the watch was cancelled at ${response.compactRevision}`);
    events.push(...response.events);
    if (events.at(-1)?.kv?.modRevision === revision) break;
  }
  const leases: unknown[] = [];
  for (const ID of (await lease.leaseLeases({})).leases.map((known) => known.ID).sort()) {
    const { grantedTTL, keys } = await lease.leaseTimeToLive({ ID, keys: true });
    leases.push({ ID, grantedTTL, keys: keys.sort(Buffer.compare) });
  }
  const [users, roles]: [unknown[], unknown[]] = [[], []];
  for (const name of (await auth.userList({})).users)
    users.push([name, (await auth.userGet({ name })).roles]);
  for (const role of (await auth.roleList({})).roles) {
    // etcd 3.5 and later report a permission for the role root that they do not store.
    roles.push([role, role === "root" ? [] : (await auth.roleGet({ role })).perm]);
  }
  return toJson({ revision, kvs, earlier, events, leases, users, roles });
}

export async function* watchFrom({ watch }: EtcdApi, startRevision: bigint): AsyncGenerator<WatchResponse> {
  const ended = new AbortController();
  async function* requests() {
    yield {
      requestUnion: { case: "createRequest" as const, value: { ...EVERY_KEY, startRevision, prevKv: true } },
    };
    await new Promise((resolve) => ended.signal.addEventListener("abort", resolve));
  }
  try {
    yield* watch.watch(requests(), { signal: ended.signal });
  } finally {
    ended.abort();
  }
}
