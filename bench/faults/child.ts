// The process of one case. It is the client, and starts the nodes in its own process group, which the benchmark kills in the end.

import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { CASES } from "./cases.js";
import type { Figures } from "./figures.js";

export interface CaseSettings extends ProcessSettings {
  readonly name: string;
  readonly dir: string;
}

export type CaseCalls = {
  run: { args: object; response: Figures };
};

export function runFaultCase(): void {
  const { name, dir } = ownSettings<CaseSettings>();
  const found = CASES.find((each) => each.name === name);
  if (found === undefined) throw new Error(`there is no case named ${name}`);
  // The nodes must also end if the benchmark has been killed.
  process.on("exit", () => process.kill(-process.pid, "SIGKILL"));
  serveCalls<CaseCalls>({ run: () => found.bed.run(dir) });
}
