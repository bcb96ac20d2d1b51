// Returns the resident size of this process's memory mappings of files in `dir`. Only Linux tells, so elsewhere it is 0.

import { existsSync, readFileSync } from "node:fs";

export function mappedBytes(dir: string): number {
  if (!existsSync("/proc/self/smaps")) return 0;
  const maps = readFileSync("/proc/self/smaps", "utf8").split(/^(?=[0-9a-f]+-[0-9a-f]+ )/m);
  const kib = maps.filter((map) => map.includes(dir)).map((map) => Number(/^Rss: +(\d+)/m.exec(map)?.[1]));
  return kib.reduce((sum, size) => sum + size, 0) * 1024;
}
