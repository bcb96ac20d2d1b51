// Prepares the newest Node.js and the newest Connect for `npm run check`. The lock file has the last Connect that supports Node.js 20,
// but users of later versions get a newer one. It is installed in a copy of the checkout, so that every import, child process and
// packed archive finds it, and the checkout stays unchanged.

import { execFileSync, execSync } from "node:child_process";
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, delimiter, join, relative } from "node:path";

/** It is pinned, so that a release of Connect cannot fail CI. The nightly workflow tries later versions. */
const NEWEST_CONNECT = "2.4.2";
const MIN_NODE_OF_NEWEST_CONNECT = 22;
const CONNECT_PACKAGES = ["@connectrpc/connect", "@connectrpc/connect-node", "@connectrpc/connect-web"];
const NOT_COPIED = [".git", "coverage", "data", "dist", "reports"];
const INSTALL_TIMEOUT_MS = 10 * 60_000;

/**
 * @typedef {{ folder: string, node: string, path: string }} Setup a checkout, the executable that runs its tests, and their PATH
 */

/** @returns {Setup} the setup with the executable in NEWEST_NODE, if that is set */
export function withNewestNode(setup, scratch) {
  if (!process.env.NEWEST_NODE) return setup;
  const node = evaluate(process.env.NEWEST_NODE, "process.execPath");
  // npm and installed commands look for `node` in PATH. The executable's own folder may hold other programs too.
  const bin = join(scratch, "bin");
  mkdirSync(bin);
  symlinkSync(node, join(bin, basename(process.execPath)));
  return { ...setup, node, path: `${bin}${delimiter}${setup.path}` };
}

/**
 * With `unpinned`, the copy has no lock file, and gets the latest versions that package.json allows.
 * @returns {Setup}
 */
export function withNewestConnect(setup, scratch, { unpinned }) {
  if (Number.parseInt(evaluate(setup.node, "process.versions.node"), 10) < MIN_NODE_OF_NEWEST_CONNECT) {
    const advice = `The newest Connect needs Node.js ${MIN_NODE_OF_NEWEST_CONNECT} or later: set NEWEST_NODE to such an executable.`;
    if (unpinned || process.env.NEWEST_NODE) throw new Error(advice);
    console.log(`${advice} This run uses the Connect of the lock file.`);
    return setup;
  }
  const folder = join(scratch, "raft-node");
  const filter = (path) =>
    basename(path) !== "node_modules" && !NOT_COPIED.includes(relative(setup.folder, path));
  cpSync(setup.folder, folder, { recursive: true, filter });
  requireConnect(folder, unpinned ? `^${NEWEST_CONNECT}` : NEWEST_CONNECT);
  if (unpinned) rmSync(join(folder, "package-lock.json"));
  else unlockConnect(folder);
  execSync("npm install --loglevel=error", {
    cwd: folder,
    env: { ...process.env, PATH: setup.path },
    stdio: "inherit",
    timeout: INSTALL_TIMEOUT_MS,
  });
  return { ...setup, folder };
}

/** Names the versions that a child process of the setup's tests finds. */
export function versionsOf({ folder, path }) {
  const manifest = join(folder, "node_modules/@connectrpc/connect-node/package.json");
  const node = evaluate("node", "process.versions.node", { ...process.env, PATH: path });
  return `Node.js ${node}, Connect ${JSON.parse(readFileSync(manifest, "utf8")).version}`;
}

function requireConnect(folder, version) {
  editJson(join(folder, "package.json"), ({ dependencies, peerDependencies, devDependencies, overrides }) => {
    for (const name of CONNECT_PACKAGES) {
      for (const list of [dependencies, peerDependencies, devDependencies])
        if (name in list) list[name] = version;
      // The plugin for Fastify requires exactly its own version, and is released less often.
      overrides[name] = version;
    }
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

function evaluate(node, expression, env = process.env) {
  return execFileSync(node, ["--print", expression], { encoding: "utf8", env }).trim();
}
