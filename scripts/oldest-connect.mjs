// Lets tests run with the oldest Connect that package.json allows. The lock file has the newest, but Connect's plugin for Fastify
// holds its users at an older one. A process that imports this file with `OLDEST_CONNECT` set loads that version instead.

import { execFileSync } from "node:child_process";
import { registerHooks } from "node:module";
import { join } from "node:path";
import manifest from "../package.json" with { type: "json" };

const PACKAGES = ["connect", "connect-node", "connect-web"].map((name) => `@connectrpc/${name}`);
const OLDEST = manifest.peerDependencies["@connectrpc/connect"].replace("^", "");
/** It is within node_modules, so that its packages share all others with the checkout. */
const FOLDER = "node_modules/.oldest-connect";
const NEWEST = /(?<!\.oldest-connect)\/(node_modules\/@connectrpc\/connect(?:-node|-web)?\/)/;

/** Installs it, and returns the environment in which tests and their child processes use it. */
export function installOldestConnect(checkout) {
  const packages = PACKAGES.map((name) => `${name}@${OLDEST}`);
  const flags = ["--prefix", join(checkout, FOLDER), "--legacy-peer-deps", "--no-audit", "--loglevel=error"];
  execFileSync("npm", ["install", ...flags, ...packages], { stdio: "inherit", timeout: 600_000 });
  return { OLDEST_CONNECT: OLDEST, NODE_OPTIONS: `--import=${import.meta.url}` };
}

if (process.env.OLDEST_CONNECT !== undefined) {
  registerHooks({
    resolve(specifier, context, next) {
      const resolved = next(specifier, context);
      return { ...resolved, url: resolved.url.replace(NEWEST, `/${FOLDER}/$1`) };
    },
  });
}
