// Finds the package's own files. This module has to lie one folder below src/: the CommonJS bundle counts on it.

import { readFileSync } from "node:fs";

/** Undefined where this code was bundled into a CommonJS program, which does not know where it lies. */
export function packageFile(path: string): URL | undefined {
  try {
    return new URL(`../../${path}`, import.meta.url);
  } catch {
    return undefined;
  }
}

/** Unknown where this code was bundled into a program of its own. */
export function packageVersion(): string {
  try {
    const file = packageFile("package.json");
    const manifest: unknown = file && JSON.parse(readFileSync(file, "utf8"));
    const isNamed = typeof manifest === "object" && manifest !== null && "version" in manifest;
    return isNamed ? String(manifest.version) : "unknown";
  } catch {
    return "unknown";
  }
}
