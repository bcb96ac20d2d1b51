// Loads the built package in processes that report other versions.

import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";

function errorOfLoading(file: string, versions: Readonly<Record<string, string>>): string {
  const url = new URL(`../../dist/${file}`, import.meta.url);
  const program = `
    Object.defineProperty(process, "versions", { value: { ...process.versions, ...${JSON.stringify(versions)} } });
    await import(${JSON.stringify(url)});`;
  return spawnSync(process.execPath, ["--input-type=module"], { input: program, encoding: "utf8" }).stderr;
}

test.each(["index.js", "runtime.js", "advanced.js", "sqlite.js", "testing.js", "cli/main.js"])(
  "%s refuses an older Node.js",
  (file) => expect(errorOfLoading(file, { node: "24.16.0" })).toContain("this is 24.16.0: upgrade Node.js"),
);

test.each(["bun", "deno"])("the package loads on %s, whichever Node.js that imitates", (runtime) => {
  expect(errorOfLoading("runtime.js", { node: "24.16.0", [runtime]: "2.0.0" })).toBe("");
});
