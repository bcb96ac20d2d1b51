// Replaces src/raft/core/json-view.ts. The status of a simulated node is read after every event, and is never serialized.

export * from "../../../src/raft/core/json-view.js";

export function withJson<T extends object>(view: T): T {
  return view;
}
