// The views of a node in a test cluster. Whatever waits for the leader advances the simulated time, as a query does.

import type { AnyTables, View, ViewUpdate } from "../../database/protocol/views/view-types.js";
import type { ReplicaViewFunction } from "../../database/replica/local-views.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { NodeProcess } from "./node-process.js";

type AnyView = ReplicaViewFunction<unknown, AnyTables>;

/** @param nextNames the views of the next release, which a test may also call on a node that lacks them */
export function testViews(
  views: Readonly<Record<string, AnyView>>,
  nextNames: Iterable<string>,
  process: NodeProcess,
): Record<string, AnyView> {
  return Object.fromEntries([
    ...Array.from(nextNames, (name) => [name, unavailable(name)]),
    ...Object.entries(views).map(([name, view]) => [name, advancingTime(view, process)]),
  ]);
}

function unavailable(name: string): AnyView {
  const refuse = (): never => {
    throw new RaftNodeError(
      "readDropped",
      `this node runs the earlier release, which does not define ${name}`,
    );
  };
  return Object.assign(async () => refuse(), { updates: refuse });
}

function advancingTime(original: AnyView, process: NodeProcess): AnyView {
  const open = async (...args: Parameters<AnyView>): Promise<View> => {
    const view = await process.call(() => original(...args));
    const sync = view.sync.bind(view);
    view.sync = (options) => process.call(() => sync(options));
    return view;
  };
  const updates = (...args: Parameters<AnyView["updates"]>): AsyncIterableIterator<ViewUpdate> => {
    const stream = original.updates(...args);
    const next = stream.next.bind(stream);
    // Only the first step has a deadline. A later one would advance the time until a row changes.
    stream.next = () => {
      stream.next = next;
      return process.call(next);
    };
    return stream;
  };
  return Object.assign(open, { updates });
}
