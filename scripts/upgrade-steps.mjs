// The steps of the changelog's "What to do" that the examples and snippets of the last release need. `npm run test:release` applies
// these and nothing else, so any other break fails that check.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

/**
 * Each step replaces every `find` in its `paths`.
 * @type {{ step: string, paths: string[], find: string | RegExp, replace: string }[]}
 */
const STEPS = [
  {
    step: "pass the command's entry to splitGroup",
    paths: ["docs/reference/groups.md"],
    find: /(newGroup: bigint \})(\): void \{\n.*\n.*parent: shard.groupId,)/g,
    replace: "$1, entry: { index: bigint }$2 entry,",
  },
  {
    step: "put no id from newChildId into the command",
    paths: ["docs/reference/groups.md"],
    find: ", newGroup: host.newChildId(1)",
    replace: "",
  },
  {
    step: "omit --restored-before and restoredBefore",
    paths: [
      "docs/library/state-machine.md",
      "docs/operate/backups.md",
      "test/e2e/own-state-machine.e2e.test.ts",
    ],
    find: / --restored-before 0|, restoredBefore: 0/g,
    replace: "",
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
