// No two nodes commit or apply different entries at the same index, and states that have applied the same entries are equal
// (paper §5.4.3).

import { crc32 } from "../../../../src/util/checksum.js";
import type { Invariant } from "../observation.js";
import { afterRestore, differencesOf } from "../state-digest.js";

export const stateMachineSafety: Invariant = (ledger) => {
  const applied = new Map<bigint, string>();
  const states = new Map<bigint, string>();
  const revisions = new Map<bigint, string>();
  return (observation) => {
    switch (observation.type) {
      case "committed": {
        const { run, index, term, currentTerm } = observation;
        const other = ledger.commit(index, term, currentTerm);
        if (other === undefined) return undefined;
        return `node ${run.id} has committed ${index}/${term}, but another node has committed ${index}/${other}`;
      }
      case "applied": {
        const { run, index, term, data } = observation;
        const content = `${index}/${term} ${crc32(data)}`;
        const known = applied.get(index);
        applied.set(index, content);
        if (known === undefined || known === content) return undefined;
        return `node ${run.id} applied ${content}, but another node applied ${known}`;
      }
      case "stateIs": {
        const { run, appliedIndex, digest } = observation;
        const known = states.get(appliedIndex);
        states.set(appliedIndex, digest);
        if (known === undefined || known === digest) return undefined;
        return `the state of node ${run.id} as of ${appliedIndex} has ${differencesOf(digest, known)}`;
      }
      case "revisionIs": {
        const { run, revision, digest } = observation;
        const known = revisions.get(revision);
        revisions.set(revision, digest);
        if (known === undefined || known === digest) return undefined;
        return `at revision ${revision}, node ${run.id} reads ${differencesOf(digest, known)}`;
      }
      case "restoredStateIs": {
        const { run, appliedIndex, digest } = observation;
        const expected = afterRestore(states.get(appliedIndex) ?? "no state at that index");
        if (digest === expected) return undefined;
        return `the restored state of node ${run.id} as of ${appliedIndex} has ${differencesOf(digest, expected)}`;
      }
      default:
        return undefined;
    }
  };
};
