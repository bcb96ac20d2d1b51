// Finds the package's own files. This module must stay one folder below src/, because the CommonJS bundle relies on that.

import { readFileSync } from "node:fs";

/** Returns undefined if this code was bundled into a CommonJS program, which has no `import.meta.url`. */
export function packageFile(path: string): URL | undefined {
  try {
    return new URL(`../../${path}`, import.meta.url);
  } catch {
    return undefined;
  }
}

/** Returns "unknown" if this code was bundled into another program. */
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
