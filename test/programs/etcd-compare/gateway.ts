// Sends requests to both servers' JSON gateways with curl and compares the response bodies and statuses.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { Difference } from "./run.js";
import type { Servers } from "./servers.js";

const base64 = (text: string) => Buffer.from(text).toString("base64");
const [KEY, END] = [base64("json/a"), base64("json/b")];

const REQUESTS: readonly (readonly [path: string, body: unknown])[] = [
  ["kv/put", { key: KEY, value: base64("one") }],
  ["kv/put", { key: KEY, value: base64("two"), prev_kv: true }],
  ["kv/put", { key: KEY, ignore_value: true }],
  ["kv/range", { key: KEY }],
  ["kv/range", { key: KEY, range_end: END, sort_order: "DESCEND", sort_target: "MOD", limit: "1" }],
  ["kv/range", { key: KEY, count_only: true }],
  ["kv/range", { key: END }],
  ["kv/range", { key: KEY, revision: 1_000_000 }],
  ["kv/range", {}],
  [
    "kv/txn",
    {
      compare: [{ key: KEY, target: "VALUE", result: "EQUAL", value: base64("two") }],
      success: [{ request_put: { key: KEY, value: base64("three") } }, { request_range: { key: KEY } }],
      failure: [{ request_delete_range: { key: KEY } }],
    },
  ],
  ["lease/grant", { ID: "77", TTL: 600 }],
  ["lease/grant", { ID: 77, TTL: "600" }],
  ["kv/put", { key: END, lease: "77" }],
  ["lease/timetolive", { ID: 77, keys: true }],
  ["lease/leases", {}],
  ["lease/revoke", { ID: "77" }],
  ["lease/revoke", { ID: "77" }],
  ["kv/deleterange", { key: KEY, range_end: END, prev_kv: true }],
  ["kv/deleterange", { key: KEY }],
  ["auth/user/add", { name: "json", password: "p" }],
  ["auth/user/get", { name: "json" }],
  ["auth/user/get", { name: "nobody" }],
  ["auth/user/delete", { name: "json" }],
  ["kv/compaction", { revision: "1000000" }],
  ["kv/nothing", {}],
];
/** Fields that identify the server or depend on timing. */
const PRIVATE = new Set(["cluster_id", "member_id", "raft_term", "TTL"]);

export async function compareGateways({ etcd, ours }: Servers): Promise<readonly Difference[]> {
  const differences: Difference[] = [];
  for (const [path, body] of REQUESTS) {
    const text = JSON.stringify(body);
    const [theirs = "", own = ""] = await Promise.all(
      [etcd, ours].map((address) => responseOf(`http://${address}/v3/${path}`, text)),
    );
    if (theirs !== own)
      differences.push({ request: `curl /v3/${path} -d '${text}'`, etcd: theirs, ours: own });
  }
  return differences;
}

async function responseOf(url: string, body: string): Promise<string> {
  const { stdout } = await promisify(execFile)("curl", ["-sS", "-w", "\n%{http_code}", url, "-d", body]);
  const [response = "", status] = stdout.split(/\n(?=\d+$)/);
  // For an unknown path, only the status is compared.
  if (!response.startsWith("{") || response.includes('"Not Found"')) return `${status}`;
  return `${status} ${withoutPrivate(response)}`;
}

/** Also sorts the fields by name, because clients ignore their order. */
function withoutPrivate(text: string): string {
  return JSON.stringify(JSON.parse(text), (name, value: unknown) => {
    // `error` repeats `message` for the clients of etcd 3.5 and earlier.
    if (PRIVATE.has(name) || name === "error") return undefined;
    if (typeof value !== "object" || value === null || Array.isArray(value)) return value;
    return Object.fromEntries(Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1)));
  });
}
