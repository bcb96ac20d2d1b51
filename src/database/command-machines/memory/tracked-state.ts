// A state in memory, with what is needed to walk it in slices while commands change it.
//
// A walk must recognise an object that it has visited, but remembering all of them would double the heap. So the journal reports
// each object that gets a further reference. Many of those have only moved, and each complete walk clears their marks.

import type { Work } from "../../../util/work.js";
import { WeakObjectSet } from "../../state/object-tables.js";
import { PinnedValues } from "../../state/pinned-values.js";
import { copyState } from "./state-copier.js";
import { StateDecoder } from "./state-decoder.js";
import { encodeState } from "./state-encoder.js";

export interface PinnedState<Root> {
  /** It must be read through `values`. */
  readonly root: Root;
  readonly values: PinnedValues;
  /** Yields the text of `encodeValue`. @param isStrict see `EncodeOptions` */
  pieces(isStrict?: boolean): Generator<string>;
  copy(): Work<TrackedState<Root>>;
  release(): void;
}

interface Walk {
  readonly values: PinnedValues;
  /** The objects that the walk has met twice, or that have got a further reference since it began. */
  shared: WeakObjectSet | undefined;
}

export class TrackedState<Root> {
  #walks: readonly Walk[] = [];

  /** @param shared contains at least the objects with several references. Without it, the first walk remembers every object. */
  constructor(
    readonly root: Root,
    private shared?: WeakObjectSet | undefined,
  ) {}

  /** Finds the shared objects in one step, which suits an initial state. */
  static of<Root>(root: Root): TrackedState<Root> {
    const state = new TrackedState(root, new WeakObjectSet());
    state.admit([root]);
    return state;
  }

  /** Must be called before an object is changed. */
  preserve(object: object): void {
    for (const { values } of this.#walks) values.preserve(object);
  }

  /** Must be called when an object gets a further reference. */
  share(object: object): void {
    this.shared?.add(object);
    for (const { shared } of this.#walks) shared?.add(object);
  }

  /** Must be called for values that enter the state without the journal. They must not contain any of its objects. */
  admit(values: readonly unknown[]): void {
    for (const _ of encodeState(values, new PinnedValues(), { onShared: (object) => this.share(object) }));
  }

  /** Must be called if references may be stored without `share`. */
  forgetShared(): void {
    this.shared = undefined;
    for (const walk of this.#walks) walk.shared = undefined;
  }

  pin(): PinnedState<Root> {
    const walk: Walk = { values: new PinnedValues(this.shared), shared: new WeakObjectSet() };
    this.#walks = [...this.#walks, walk];
    return {
      root: this.root,
      values: walk.values,
      pieces: (isStrict = false) => this.#pieces(walk, isStrict),
      copy: () => this.#copy(walk),
      release: () => {
        this.#walks = this.#walks.filter((other) => other !== walk);
      },
    };
  }

  /** Copies the state as it is at the first step. @throws TypeError if it is not plain data */
  *copy(): Work<TrackedState<Root>> {
    const pinned = this.pin();
    try {
      return yield* pinned.copy();
    } finally {
      pinned.release();
    }
  }

  #pieces(walk: Walk, isStrict: boolean): Generator<string> {
    const onShared = (object: object): void => walk.shared?.add(object);
    return this.#complete(walk, encodeState(this.root, walk.values, { isStrict, onShared }));
  }

  *#copy(walk: Walk): Work<TrackedState<Root>> {
    const shared = new WeakObjectSet();
    const steps = copyState(this.root, walk.values, (original, copy) => {
      walk.shared?.add(original);
      shared.add(copy);
    });
    return new TrackedState(yield* this.#complete(walk, steps), shared);
  }

  /** Runs steps that visit the whole state, and then keeps only the marks of this walk. */
  *#complete<Step, Result>(walk: Walk, steps: Iterator<Step, Result>): Generator<Step, Result> {
    for (;;) {
      if (!this.#walks.includes(walk)) throw new Error("the state was released while it was being read");
      const { done, value } = steps.next();
      if (done === true) {
        this.shared = walk.shared;
        return value;
      }
      yield value;
    }
  }
}

/** Builds a state from the pieces of its text. */
export class StateBuilder<Root> {
  readonly #shared = new WeakObjectSet();
  readonly #decoder = new StateDecoder((object) => this.#shared.add(object));

  *add(piece: string): Work<void> {
    yield* this.#decoder.add(piece);
    yield;
  }

  *end(): Work<TrackedState<Root>> {
    return new TrackedState((yield* this.#decoder.end()) as Root, this.#shared);
  }
}
