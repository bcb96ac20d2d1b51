import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

setFlagsFromString("--expose-gc");
export const collectGarbage: () => void = runInNewContext("gc");

/** Runs the garbage collector, and returns the names of the objects that are still referenced. */
export async function kept(all: ReadonlyMap<string, WeakRef<object>>): Promise<string[]> {
  let names: string[] = [];
  // Objects referenced by a promise's last reaction are released only a few turns later.
  for (let rounds = 0; rounds < 5; rounds += 1) {
    for (let turns = 0; turns < 3; turns += 1) await new Promise((resolve) => setImmediate(resolve));
    collectGarbage();
    names = [...all].filter(([, ref]) => ref.deref() !== undefined).map(([name]) => name);
    if (names.length === 0) break;
  }
  return names;
}
