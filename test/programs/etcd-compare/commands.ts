// Runs etcdctl commands against both servers and compares the output and exit status.

import { spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { Lease } from "../../../src/gen/etcd/rpc_pb.js";
import type { Difference } from "./run.js";
import type { Servers } from "./servers.js";

interface Run {
  readonly args: readonly string[];
  readonly input?: string;
  /** Ignores numbers and times, which differ between servers. */
  readonly wordsOnly?: boolean;
  /** Compares only the matches, because the rest depends on the machine. */
  readonly only?: RegExp;
  /** Kills a command that never exits after this long. */
  readonly endMs?: number;
}

/** `check perf` takes a minute. */
const LIMIT_MS = 90_000;
/** This lease is granted in advance, because etcdctl cannot choose a lease ID. */
const LEASE = { ID: 0x1234n, TTL: 600n };
/** Placeholder for a separate file per server. */
const BACKUP = "BACKUP";
/** Placeholder for the server's own URL, because a node connects to the address that it is given. */
const OWN_URL = "OWN_URL";
/** The store has no file quota or downgrades, and records no version in a backup. */
const FIELDS_SINCE_3_6 =
  /,"dbSizeQuota":\d+|,"downgradeInfo":\{\}|(?<=%, )[\d.]+ \w?B, |^Server version .*\n/gm;

/** Parses one command per line. */
function lines(text: string, more: Omit<Run, "args"> = {}): Run[] {
  const commands = text.trim().split("\n");
  return commands.map((line) => ({ args: line.trim().split(" "), ...more }));
}

function inFormats(formats: readonly string[], text: string, more: Omit<Run, "args"> = {}): Run[] {
  const commands = lines(text, more);
  return formats.flatMap((format) => commands.map((run) => ({ ...run, args: [...run.args, "-w", format] })));
}

const RUNS: readonly Run[] = [
  ...lines(`
    put k/1 one
    put k/2 two --prev-kv
    put k/1 uno --prev-kv
    put k/3 --ignore-value
    put k/3 three
    put k/3 --ignore-value --prev-kv
    put k/5 five --lease=1234
    put k/5 cinque --ignore-lease --prev-kv
    put k/6 six --lease=99
    get k/1
    get k/1 k/3
    get k/1 --consistency=s
    get --from-key k/2
    get --prefix k/
    get --prefix k/ --keys-only
    get --prefix k/ --limit 2
    get --prefix k/ --limit 2 --order DESCEND --sort-by MODIFY
    get --prefix k/ --order ASCEND --sort-by VALUE
    get --prefix k/ --order DESCEND --sort-by CREATE
    get --prefix k/ --order DESCEND --sort-by VERSION
    get --prefix k/ --order DESCEND --sort-by KEY
    get k/1 --print-value-only
    get k/1 --hex
    get k/1 --rev 5
    get k/1 --rev 1000
    get none
  `),
  ...lines("put k/8", { input: "from standard input\n" }),
  ...lines("txn", { input: 'value("k/1") = "uno"\n\nput k/4 four\nget k/4\n\nget k/1\n\n' }),
  ...lines("txn", { input: 'mod("k/1") = "0"\n\nput k/4 four\n\nget k/1\ndel k/4\n\n' }),
  ...lines("txn", { input: 'ver("k/1") > "1"\ncreate("k/9") = "0"\n\nput k/9 x\n\n\n' }),
  ...lines("txn", { input: "\nput k/4 four\nput k/4 five\n\n\n" }),
  ...lines("txn -i", { input: "\nput k/4 four\n\n\n" }),
  ...lines(
    `
    watch --prefix k/ --rev 6
    watch k/1 k/3 --rev 6 --prev-kv
    watch k/1 --rev 6 -- echo changed
  `,
    { endMs: 3_000 },
  ),
  ...lines("watch -i", { input: "watch k/1 --rev=6\n", endMs: 3_000 }),
  ...inFormats(
    ["json", "fields", "table"],
    `
    get --prefix k/
    get none
    put k/1 uno --prev-kv
    del none
    del k/1 k/2 --prev-kv
  `,
  ),
  ...lines(`
    del k/3 --prev-kv
    del --from-key k/8
    del --prefix k/
    put left behind
  `),
  ...lines(
    `
    lease grant 100
    lease list
    lease timetolive 1234
    lease timetolive 1234 --keys
    lease timetolive 99
    lease keep-alive --once 1234
    lease keep-alive 99
    lease revoke 1234
    lease revoke 99
  `,
    { wordsOnly: true },
  ),
  // This runs before other leases are granted, because those expire at unpredictable times.
  ...inFormats(["simple", "json", "fields"], "lease list", { wordsOnly: true }),
  ...lines("lock nightly echo done\nlock nightly --ttl 3 false", { wordsOnly: true }),
  ...lines("lock nightly\nelect race me\nelect -l race", { endMs: 3_000, wordsOnly: true }),
  // The table format is omitted because column widths depend on the numbers.
  ...inFormats(
    ["simple", "json", "fields"],
    `
    member list
    endpoint health
    endpoint status
    endpoint hashkv
  `,
    { wordsOnly: true },
  ),
  ...lines(
    `
    endpoint health --cluster
    alarm list
    alarm disarm
    defrag
    move-leader 1234
    snapshot save BACKUP
  `,
    { wordsOnly: true },
  ),
  ...lines(`
    compact 1000000
    compact 5
    compact 5
    get k/1 --rev 3
  `),
  ...lines("watch k/1 --rev 3", { endMs: 3_000 }),
  ...lines("check perf", { only: /Throughput|Slowest request|Stddev/g }),
  ...lines(
    `
    member remove 1234
    member promote 1234
    member update 1234 --peer-urls=OWN_URL
  `,
    { wordsOnly: true },
  ),
  // Authentication comes last, because every command needs a user after `auth enable`.
  ...lines(`
    auth enable
    user add root:r
    user add root:r
    user add app:a
    user add apps --no-password
    role add apps
    role add apps
    role grant-permission apps readwrite app/ --prefix=true
    role grant-permission apps read shared
    role grant-permission apps write shared
    role grant-permission none read shared
    role revoke-permission apps none
    role get apps
    role get none
    user grant-role app apps
    user grant-role app none
    user grant-role none apps
    user revoke-role app none
    user get app
    user get app --detail
    user get none
    user list
    role list
    put app/a 1
    auth enable
    get app/a
    --user app:wrong get app/a
    --user none:a get app/a
    --user app:a get app/a
    --user app:a get --prefix app/
    --user app:a get --from-key app/
    --user app:a get shared
    --user app:a put shared 1
    --user app:a put shared 1 --prev-kv
    --user app:a put other 1
    --user app:a del app/ --prefix --prev-kv
    --user app:a user get app
    --user app:a user get root
    --user app:a user list
    --user app:a role get apps
    --user app:a role get root
    --user app:a auth disable
    --user root:r user delete root
    --user root:r user revoke-role root root
    --user root:r role delete root
    --user root:r get shared
    --user root:r role revoke-permission apps shared
    --user app:a put shared 1
  `),
  ...lines("--user app:a endpoint health\n--user app:a auth status\n--user app:a lease timetolive 99", {
    wordsOnly: true,
  }),
  ...lines("--user root:r user passwd app --interactive=false", { input: "b\n" }),
  ...lines(`
    --user app:a get app/a
    --user app:b get app/a
    --user root:r role delete apps
    --user app:b get app/a
    --user root:r user delete app
    --user app:b get app/a
    --user root:r auth disable
    auth disable
    --user root:r get other
    get other
  `),
];

export async function compareCommands({ etcd, ours }: Servers): Promise<readonly Difference[]> {
  const folder = await mkdtemp(join(tmpdir(), "etcdctl-"));
  const sides = [etcd, ours].map((address, at) => ({ address, backup: join(folder, `backup-${at}`) }));
  const differences: Difference[] = [];
  try {
    for (const { address } of sides) {
      await createClient(Lease, createGrpcTransport({ baseUrl: `http://${address}` })).leaseGrant(LEASE);
    }
    for (const one of RUNS) {
      const [theirs = "", own = ""] = await Promise.all(sides.map((side) => outputOf(one, side)));
      if (theirs !== own)
        differences.push({ request: `etcdctl ${one.args.join(" ")}`, etcd: theirs, ours: own });
    }
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
  return differences;
}

/** Returns the output followed by the exit status. */
async function outputOf(
  { args, input = "", wordsOnly = false, only, endMs }: Run,
  { address, backup }: { readonly address: string; readonly backup: string },
): Promise<string> {
  const env = { ...process.env, ETCDCTL_API: "3" };
  const own = args.map((arg) => (arg === BACKUP ? backup : arg.replace(OWN_URL, `http://${address}`)));
  const child = spawn("etcdctl", ["--endpoints", address, ...own], { env, timeout: endMs ?? LIMIT_MS });
  const texts = [child.stdout, child.stderr].map((stream) => stream.setEncoding("utf8").toArray());
  // A command may exit without reading its input. Commands that never exit need stdin to stay open.
  child.stdin.on("error", () => {});
  if (endMs === undefined) child.stdin.end(input);
  else child.stdin.write(input);
  const status = await new Promise((resolve, reject) => child.once("error", reject).once("close", resolve));
  const [stdout = "", stderr = ""] = (await Promise.all(texts)).map((pieces) => pieces.join(""));
  if (only !== undefined) return String(stdout.match(only));
  // The client's log lines contain timestamps.
  const complaints = stderr.split("\n").filter((line) => !line.startsWith("{"));
  const output = `${stdout}${complaints.join("\n")}`
    .replace(/127\.0\.0\.1:\d+/g, "ADDRESS")
    .replaceAll(backup, BACKUP)
    .replace(FIELDS_SINCE_3_6, "")
    // Each update of a progress bar overwrites the previous one.
    .replace(/^.*\r/gm, "")
    .replace(/("(cluster_?id|member_?id|raft_?term)" ?: ?)\d+/gi, "$1N");
  return `${wordsOnly ? output.replace(/[0-9a-f]*\d[0-9a-f.]*(ms|s|µs)?/g, "N") : output}status ${status}`;
}
