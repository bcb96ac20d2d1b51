// The steps of the changelog's "What to do" that the examples and snippets of the last release need. `npm run test:release` applies
// these and nothing else, so any other break fails that check.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

/** Each step replaces every `find` in its `paths`. */
const STEPS = [
  {
    step: "use WritableTable for DatabaseTable",
    paths: ["docs/guide.md"],
    find: /\bDatabaseTable</g,
    replace: "WritableTable<",
  },
  {
    step: "say what a restore is for",
    paths: ["test/e2e/own-state-machine.e2e.test.ts"],
    find: "snapshot restore ",
    replace: "snapshot restore --restored-before 0 ",
  },
  {
    step: "set tls.peerNames",
    paths: ["examples/placement-center/main.ts"],
    find: "optionalClientCertificates: true,",
    replace: '$& peerNames: ["node-1"],',
  },
  {
    step: "expect the name raft-node in help and advice",
    paths: ["test/e2e/package.e2e.test.ts"],
    find: "placement-center get",
    replace: "raft-node get",
  },
  {
    step: "annotate a value whose inferred type cannot be named",
    paths: ["test/e2e/package.e2e.test.ts"],
    find: /\) => node\.metrics\(\)\.(log|certificates|openFiles);/g,
    replace: '): import("raft-node").EmbedMetricsView["$1"] => node.metrics().$1;',
  },
  {
    step: "annotate the failures of a peer",
    paths: ["test/e2e/package.e2e.test.ts"],
    find: /\)(?= => node\.metrics\(\)\.transport\.peers\[0\]\?\.failures;)/g,
    replace: '): import("raft-node").EmbedMetricsView["transport"]["peers"][number]["failures"] | undefined',
  },
];

/** @throws if a step changes nothing in one of its files, because it is then outdated */
export function applyUpgradeSteps(folder) {
  for (const { step, paths, find, replace } of STEPS) {
    for (const path of paths) {
      const text = readFileSync(join(folder, path), "utf8");
      const changed = text.replaceAll(find, replace);
      if (changed === text) throw new Error(`${path} does not need the step "${step}": remove it there`);
      writeFileSync(join(folder, path), changed);
    }
  }
}
