// `replica.views`: the copies and the streams of views in the program of a node.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { REASONS } from "../../raft/runtime/outcomes.js";
import { abortedWith } from "../../util/aborted-with.js";
import { interruptible } from "../../util/interruptible.js";
import { nextTurn, rejectingLater } from "../../util/next-turn.js";
import type { Machine } from "../machine.js";
import type { Arguments } from "../protocol/typed/calls.js";
import { LiveView, type ViewSource } from "../protocol/views/live-view.js";
import { checkedOptions } from "../protocol/views/view-options.js";
import type {
  AnyTables,
  InputOfView,
  TablesOfView,
  View,
  ViewFunction,
  ViewOptions,
  ViewRow,
  ViewsOf,
  ViewUpdate,
  ViewUpdatesOptions,
} from "../protocol/views/view-types.js";
import type { Selection } from "../views/selection.js";
import type { StoredRow } from "../views/stored-row.js";
import type { ViewReader } from "../views/view-reader.js";
import type { ViewStreams } from "./view-streams.js";

/** A member of `replica.views`. */
export interface ReplicaViewFunction<Input, Tables> extends ViewFunction<Input, Tables> {
  /**
   * Iterates over the updates from which a copy is made, without holding one. Leaving the loop ends the stream.
   * @throws RaftNodeError during iteration: any error of a query, `readDropped` if this node no longer follows its leader, or
   *   `nodeStopped`. The caller of your service should then try another node.
   */
  updates(...args: Arguments<Input, ViewUpdatesOptions>): AsyncIterableIterator<ViewUpdate<Tables>>;
}

/** The type of `replica.views`. */
export type ReplicaViews<M extends Machine> = {
  readonly [Name in keyof ViewsOf<M>]: ReplicaViewFunction<
    InputOfView<ViewsOf<M>[Name]>,
    TablesOfView<ViewsOf<M>[Name]>
  >;
};

export function viewFunctions(streams: ViewStreams): object {
  const names = [...(streams.stateMachine.views?.schema.views?.keys() ?? [])];
  return Object.fromEntries(names.map((name) => [name, viewFunction(streams, name)]));
}

function viewFunction(streams: ViewStreams, name: string): ReplicaViewFunction<unknown, AnyTables> {
  const open = async (input: unknown, options: ViewOptions | undefined): Promise<View<AnyTables>> =>
    LiveView.open(name, localSource(streams, streams.select(name, input)), options);
  return Object.assign(
    (input?: unknown, options?: ViewOptions) => rejectingLater(streams.port.clock, open(input, options)),
    {
      updates(input?: unknown, options: ViewUpdatesOptions = {}): AsyncGenerator<ViewUpdate> {
        const checked = checkedOptions(options, ["signal", "deadlineMs"]);
        const left = new AbortController();
        return interruptible(updatesOf(streams, streams.select(name, input), checked, left.signal), () =>
          left.abort(),
        );
      },
    },
  );
}

async function* updatesOf(
  streams: ViewStreams,
  selection: Selection,
  { signal, deadlineMs }: ViewUpdatesOptions,
  left: AbortSignal,
): AsyncGenerator<ViewUpdate> {
  const ending = abortedWith(signal, left);
  try {
    // A service may add what a query has shown, so its callers can have a row that this stream has never sent.
    const ranges = selection.map((range) => ({ ...range, sendsAllDeletions: true }));
    const reader = await streams.open(ranges, { signal: ending.signal, deadlineMs });
    let wasComplete = false;
    for (let update = await reader.next(); update !== undefined; update = await reader.next()) {
      const { reset, rows, index, isComplete } = update;
      if (reset || rows.length > 0 || isComplete !== wasComplete)
        yield { reset, rows: rows.map(publicRow), index, isComplete };
      wasComplete = isComplete;
    }
  } catch (error) {
    const isCancelled = ending.signal.aborted;
    await nextTurn(streams.port.clock);
    if (!isCancelled) throw error;
  } finally {
    ending.abort();
  }
}

function publicRow({ decoded: { table, key, value, deleted } }: StoredRow): ViewRow {
  return deleted ? { table, key, value: undefined, deleted } : { table, key, value, deleted };
}

export function localSource(streams: ViewStreams, selection: Selection): ViewSource {
  const { port, stateMachine, stopped } = streams;
  let reader: ViewReader | undefined;
  let problem: ViewSource["problem"] = {
    message: "this node may lack a leader, or an index may be unfinished",
  };
  return {
    clock: port.clock,
    deadlineMs: port.defaultDeadlineMs,
    stopped,
    get problem() {
      return problem;
    },
    random: () => port.random(),
    warn: (message) => port.logger.warn({}, message),
    async follow(receive, signal, deadlineMs) {
      try {
        reader = await streams.open(selection, { signal, deadlineMs });
        problem = undefined;
        for (let update = await reader.next(); update !== undefined; update = await reader.next())
          receive({ ...update, rows: update.rows.map(({ decoded }) => decoded) });
      } catch (error) {
        // The first opening fails as a query does, unless its deadline is longer than a query can wait.
        if (
          (reader === undefined && deadlineMs <= port.maxDeadlineMs) ||
          !(error instanceof RaftNodeError) ||
          REASONS[error.code].retry === "never"
        )
          throw error;
        problem = error;
      }
    },
    sync: (options) =>
      port.read(() => {
        reader?.requestProgress();
        return stateMachine.appliedIndex;
      }, options),
  };
}
