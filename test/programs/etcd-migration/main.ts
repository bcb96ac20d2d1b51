// `npm run test:migration`: follows docs/store/etcd.md#migrating-from-etcd with the etcd and etcdctl in the PATH.

import { parseArgs } from "node:util";
import { move } from "./move.js";
import { run, Sandbox } from "./processes.js";
import { record } from "./record.js";

/** Returns the exit status: 2 if etcd is missing. A failed check throws. */
export async function main(args: readonly string[], commandMain: string): Promise<number> {
  const { values } = parseArgs({ args: [...args], options: { record: { type: "string" } } });
  const output = await run("etcdctl", "version")
    .then(() => run("etcd", "--version"))
    .catch(() => "");
  const version = /\d+\.\d+/.exec(output)?.[0];
  if (version === undefined) {
    console.error("etcd or etcdctl cannot be started: put those of version 3.4 or later in the PATH");
    return 2;
  }
  if (values.record !== undefined) {
    await record(version, values.record);
    return 0;
  }
  for (const withUsers of [false, true]) {
    console.log(`etcd ${version}, ${withUsers ? "with" : "without"} users`);
    await Sandbox.run((sandbox) => move(sandbox, commandMain, withUsers));
  }
  return 0;
}
