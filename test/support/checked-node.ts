// A RawNode that checks its invariants after every input.

import { RawNode } from "../../src/raft/core/index.js";
import { checkInvariants } from "../../src/raft/core/raft/invariants.js";

export class CheckedNode extends RawNode {}

/** Members that change nothing and are called often, so they skip the check. */
const READ_ONLY: ReadonlySet<string> = new Set(["constructor", "hasReady", "snap", "status"]);

for (const [name, { value: method }] of Object.entries(Object.getOwnPropertyDescriptors(RawNode.prototype))) {
  if (READ_ONLY.has(name) || typeof method !== "function") continue;
  Object.defineProperty(CheckedNode.prototype, name, {
    value(this: CheckedNode, ...inputs: unknown[]): unknown {
      const result: unknown = Reflect.apply(method, this, inputs);
      checkInvariants(this.raft);
      return result;
    },
  });
}
