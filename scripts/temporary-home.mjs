// Gives a test or benchmark a home folder of its own, because a node with `expose` creates its local token there.

import { mkdtempSync, rmSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import { join } from "node:path";

/** Where other tools keep their settings and downloads, which they must still find. Windows keeps most of them elsewhere. */
const TOOL_PATHS = {
  npm_config_userconfig: ".npmrc",
  GOPATH: "go",
  CARGO_HOME: ".cargo",
  RUSTUP_HOME: ".rustup",
  KUBECONFIG: ".kube/config",
  DOCKER_CONFIG: ".docker",
  GIT_CONFIG_GLOBAL: ".gitconfig",
  ...(process.platform !== "win32" && { npm_config_cache: ".npm" }),
  ...(process.platform === "linux" && {
    XDG_CACHE_HOME: ".cache",
    XDG_CONFIG_HOME: ".config",
    PYTHONUSERBASE: ".local",
  }),
};
const HOME_VARIABLE = process.platform === "win32" ? "USERPROFILE" : "HOME";

/** Changes the environment of this process, which its children inherit. Returns a function that deletes the folder. */
export function useTemporaryHome() {
  const given = new Set(Object.keys(process.env).map((name) => name.toUpperCase()));
  for (const [name, path] of Object.entries(TOOL_PATHS))
    if (!given.has(name.toUpperCase())) process.env[name] = join(homedir(), path);
  const home = mkdtempSync(join(tmpdir(), "raft-node-home-"));
  process.env[HOME_VARIABLE] = home;
  return () => rmSync(home, { recursive: true, force: true, maxRetries: 10 });
}
