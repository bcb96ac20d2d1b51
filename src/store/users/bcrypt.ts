// Verifies the password hashes of users that were imported from etcd. The library computes in JavaScript for up to 100 ms at a
// time, which would delay heartbeats, so each check runs in a worker thread.

import { once } from "node:events";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import { ownPackage } from "../../server/package-files.js";

const BCRYPT_HASH = /^\$2[aby]\$(0[4-9]|[12]\d|3[01])\$[./A-Za-z0-9]{53}$/;

/** It is a string, so that it also works when this package is bundled. */
const WORKER_SOURCE = `
  const { parentPort, workerData: { origin, password, hash } } = require("node:worker_threads");
  const { compareSync } = require("node:module").createRequire(origin)("bcryptjs");
  parentPort.postMessage(compareSync(password, hash));
`;

/** Returns the cost of a bcrypt hash, or undefined if the text is not such a hash. */
export function bcryptCost(hash: string): number | undefined {
  const cost = BCRYPT_HASH.exec(hash)?.[1];
  return cost === undefined ? undefined : Number(cost);
}

export async function matchesBcrypt(password: string, hash: string): Promise<boolean> {
  const own = ownPackage();
  const origin = own === undefined ? process.argv[1] : join(own.folder, "package.json");
  const worker = new Worker(WORKER_SOURCE, {
    eval: true,
    execArgv: [],
    workerData: { origin, password, hash },
  });
  const [matches] = await once(worker, "message");
  return matches === true;
}
