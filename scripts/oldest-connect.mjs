// Prepares the oldest Connect that package.json allows, for `npm run check`. The lock file has the newest, but Connect's plugin for
// Fastify holds its users at an older one. It is installed in a copy of the checkout, so that every import and child process finds
// it, and the checkout stays unchanged.

import { execSync } from "node:child_process";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join, relative } from "node:path";

const CONNECT_PACKAGES = ["@connectrpc/connect", "@connectrpc/connect-node", "@connectrpc/connect-web"];
const NOT_COPIED = [".git", "coverage", "data", "dist", "reports"];
const INSTALL_TIMEOUT_MS = 10 * 60_000;

/** @returns {string} the folder of the copy */
export function withOldestConnect(checkout, scratch) {
  const folder = join(scratch, "raft-node");
  const filter = (path) =>
    basename(path) !== "node_modules" && !NOT_COPIED.includes(relative(checkout, path));
  cpSync(checkout, folder, { recursive: true, filter });
  requireOldestConnect(folder);
  unlockConnect(folder);
  execSync("npm install --loglevel=error", { cwd: folder, stdio: "inherit", timeout: INSTALL_TIMEOUT_MS });
  return folder;
}

/** Names the versions that the tests in this folder use. */
export function versionsIn(folder) {
  const manifest = join(folder, "node_modules/@connectrpc/connect-node/package.json");
  return `Node.js ${process.versions.node}, Connect ${JSON.parse(readFileSync(manifest, "utf8")).version}`;
}

function requireOldestConnect(folder) {
  editJson(join(folder, "package.json"), (manifest) => {
    const { dependencies, peerDependencies, devDependencies } = manifest;
    const version = peerDependencies["@connectrpc/connect"].replace("^", "");
    for (const name of CONNECT_PACKAGES) {
      for (const list of [dependencies, peerDependencies, devDependencies])
        if (name in list) list[name] = version;
    }
    manifest.overrides = Object.fromEntries(CONNECT_PACKAGES.map((name) => [name, version]));
  });
}

/** The locked packages require each other's exact versions, so npm cannot update one after the other. */
function unlockConnect(folder) {
  editJson(join(folder, "package-lock.json"), ({ packages }) => {
    for (const name of CONNECT_PACKAGES) delete packages[`node_modules/${name}`];
  });
}

function editJson(path, edit) {
  const value = JSON.parse(readFileSync(path, "utf8"));
  edit(value);
  writeFileSync(path, `${JSON.stringify(value, null, 2)}\n`);
}
