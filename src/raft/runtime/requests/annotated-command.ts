// A command can reach `StateMachine.evaluate` with fields beside its bytes. `propose` must not copy it, because a copy has none.

/** Marks such a command. Whoever sets it never modifies the bytes. The CommonJS and ES module editions share the symbol. */
export const IS_ANNOTATED: unique symbol = Symbol.for("raft-node.isAnnotated");

export function isAnnotated(command: Uint8Array): boolean {
  return IS_ANNOTATED in command;
}
