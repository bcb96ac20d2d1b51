// Runs the pacing of garbage collections in processes with heaps of different sizes.

import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";
import { expect, test } from "vitest";

function collectionsWithHeap(oldMib: number): number {
  const contents = `
    import { paceCollections } from "../../src/util/young-garbage.js";
    import { collectionsDuring } from "../support/collections.js";
    collectionsDuring(() => {
      for (let entry = 0; entry < 1_000; entry += 1) paceCollections(100_000);
    }).then((count) => process.stdout.write(String(count)));`;
  const resolveDir = fileURLToPath(new URL(".", import.meta.url));
  const { outputFiles } = buildSync({
    stdin: { contents, resolveDir },
    bundle: true,
    platform: "node",
    write: false,
  });
  const flags = [`--max-old-space-size=${oldMib}`, "--min-semi-space-size=16", "--max-semi-space-size=16"];
  return Number(execFileSync(process.execPath, flags, { input: outputFiles[0]?.text }));
}

test("large entries cause collections in a large heap, but not in a small one", () => {
  expect(collectionsWithHeap(2048)).toBeGreaterThan(10);
  expect(collectionsWithHeap(1024)).toBeLessThan(3);
});
