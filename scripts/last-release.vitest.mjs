// Configures Vitest for the tests of the last release, in whose folder last-release.mjs has installed the current package. The
// release's own configuration would build its sources again, and resolve `raft-node` to them.

import { join } from "node:path";
import { root } from "./checkout.mjs";

export default {
  resolve: {
    // The tests import from the sources what they pass to the examples.
    alias: [
      { find: /^.*\/src\/client\/(client|error)\.js$/, replacement: "raft-node/client" },
      { find: /^.*\/src\/client\.js$/, replacement: "raft-node/client" },
      { find: /^.*\/src\/index\.js$/, replacement: "raft-node" },
      { find: /^.*\/src\/testing\.js$/, replacement: "raft-node/testing" },
    ],
  },
  test: {
    cache: false,
    // Some examples have deadlines of seconds, which a busy machine misses and which cannot be changed in a released commit.
    retry: 2,
    // The rolling upgrades run at the same time.
    maxWorkers: 1,
    isolate: false,
    globalSetup: join(root, "test/compile-cache.ts"),
    setupFiles: [join(root, "test/end-blocked-tests.ts")],
    server: { deps: { external: [/\/dist\/.*\.js$/] } },
    env: { NODE_EXTRA_CA_CERTS: "", MACHINE_CA_CERTS: process.env.NODE_EXTRA_CA_CERTS ?? "" },
    // The timeouts only catch hangs, so that a busy machine does not fail a test. Each retry has its own.
    testTimeout: 150_000,
    hookTimeout: 300_000,
    expect: { poll: { timeout: 60_000 } },
  },
};
