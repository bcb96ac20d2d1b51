// No node applies a command whose caller was told that it was not applied, whichever of the two happens first.

import type { Invariant } from "../observation.js";

export const refusalsAreFinal: Invariant = () => {
  const fates = new Map<string, "applied" | "refused">();
  return (observation) => {
    if (observation.type !== "applied" && observation.type !== "refused") return undefined;
    const command = Buffer.from(observation.data).toString("hex");
    const earlier = fates.get(command) ?? observation.type;
    fates.set(command, observation.type);
    return earlier === observation.type ? undefined : `command ${command} was both refused and applied`;
  };
};
