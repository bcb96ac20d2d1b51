// Converts a state in memory to what its snapshots store, and back, with the `snapshot` and `restore` functions of its definition.

import { shown } from "../../../util/shown.js";
import type { Work } from "../../../util/work.js";
import { type PinnedState, type StateBuilder, TrackedState } from "./tracked-state.js";

interface Conversions<State, Saved> {
  readonly snapshot?: (state: State) => Saved;
  readonly restore?: (saved: Saved) => State;
}

export class SavedForm<State, Saved> {
  constructor(private readonly conversions: Conversions<State, Saved>) {}

  get isCustom(): boolean {
    return this.conversions.snapshot !== undefined || this.conversions.restore !== undefined;
  }

  /** The result needs no release of its own. */
  *save(pinned: PinnedState<State>): Work<PinnedState<unknown>> {
    const { snapshot } = this.conversions;
    if (snapshot === undefined) return pinned;
    const saved = snapshot((yield* pinned.copy()).root);
    if (saved !== undefined) return new TrackedState(saved).pin();
    throw new TypeError("snapshot must return the state to save, but returned undefined");
  }

  /** Yields the text to store. The pieces are empty while the state is copied for `snapshot`. */
  *pieces(pinned: PinnedState<State>): Generator<string> {
    const saving = this.save(pinned);
    let step = saving.next();
    for (; step.done !== true; step = saving.next()) yield "";
    yield* step.value.pieces();
  }

  /** @param builder has been given all pieces */
  *restore(builder: StateBuilder<Saved>): Work<TrackedState<State>> {
    const { restore } = this.conversions;
    const saved: TrackedState<unknown> = yield* builder.end();
    // The result of `restore` may contain objects that the program still holds.
    if (restore !== undefined)
      return yield* new TrackedState(requireObject(restore(saved.root as Saved), "restore")).copy();
    requireObject(saved.root, "snapshot");
    return saved as TrackedState<State>;
  }
}

export function requireObject<State>(state: State, source: string): State {
  if (typeof state === "object" && state !== null) return state;
  throw new TypeError(`the state must be an object such as { count: 0 }, but ${source} gave ${shown(state)}`);
}
