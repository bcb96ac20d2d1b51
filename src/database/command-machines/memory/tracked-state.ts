// A state in memory, with what is needed to walk it in slices while commands change it.
//
// A walk must recognise an object that it has visited, but remembering all of them would double the heap. So the journal reports
// each object that gets a further reference. Many of those have only moved, and each complete walk clears their marks.

import type { Work } from "../../../util/work.js";
import {
  isLeaf,
  isObject,
  kindOf,
  notPlainData,
  setField,
  shellOf,
} from "../../protocol/values/object-kinds.js";
import { ObjectMap, WeakObjectSet } from "../../state/object-tables.js";
import { type Listing, PinnedValues } from "../../state/pinned-values.js";
import { StateDecoder } from "./state-decoder.js";
import { encodeState } from "./state-encoder.js";

const VALUES_PER_STEP = 2_048;
/** Copying this many bytes counts as one value. */
const BYTES_PER_VALUE = 256;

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

/** A copy that is being filled. */
interface OpenCopy {
  readonly copy: object;
  readonly source: Listing;
  readonly depth: number;
  at: number;
}

/**
 * Does what `copyValue` does, for a pinned state and in steps. Commands may run between two steps.
 * @param onShared is called for each further reference to an object
 * @throws TypeError if the value is not plain data
 */
function* copyState<Root>(
  root: Root,
  pin: PinnedValues,
  onShared: (original: object, copy: object) => void,
): Work<Root> {
  const copier = new StateCopier(pin, onShared);
  const copy = copier.begin(root, 0);
  while (copier.step()) yield;
  return copy as Root;
}

class StateCopier {
  /** The copies of the objects that may be visited again. */
  readonly #copies = new ObjectMap<object>();
  readonly #open: OpenCopy[] = [];
  #valuesInStep = 0;

  constructor(
    private readonly pin: PinnedValues,
    private readonly onShared: (original: object, copy: object) => void,
  ) {}

  /** Returns the copy, which later steps fill. */
  begin(value: unknown, depth: number): unknown {
    if (typeof value === "function" || typeof value === "symbol")
      throw notPlainData(`a ${typeof value}`, value);
    if (!isObject(value)) return value;
    const known = this.#copies.get(value);
    if (known !== undefined) {
      this.onShared(value, known);
      return known;
    }
    const source = this.pin.listOnce(value, kindOf(value));
    const { kind, values } = source;
    // An array that grows by `push` reserves room for 16 more items.
    const copy =
      kind === "array" ? values.slice() : shellOf(isLeaf(kind) ? (values[0] as object) : value, kind);
    if (this.pin.mustRemember(value, depth)) this.#copies.add(value, copy);
    if (kind === "bytes") this.#valuesInStep += Math.floor((copy as Uint8Array).length / BYTES_PER_VALUE);
    if (!isLeaf(kind)) this.#open.push({ copy, source, depth: depth + 1, at: 0 });
    return copy;
  }

  /** Returns false when the copy is complete. */
  step(): boolean {
    const stack = this.#open;
    for (this.#valuesInStep = 0; this.#valuesInStep < VALUES_PER_STEP && stack.length > 0;) {
      this.#valuesInStep += 1;
      const open = stack[stack.length - 1] as OpenCopy;
      if (open.at === open.source.values.length) stack.pop();
      else this.#addNext(open);
    }
    return stack.length > 0;
  }

  #addNext(open: OpenCopy): void {
    const { copy, source, depth, at } = open;
    const { kind, keys, values } = source;
    open.at += 1;
    const item = this.begin(values[at], depth);
    if (kind === "array") (copy as unknown[])[at] = item;
    else if (kind === "object") setField(copy, keys[at] as string, item);
    else if (kind === "set") (copy as Set<unknown>).add(item);
    else (copy as Map<unknown, unknown>).set(this.begin(keys[at], depth), item);
  }
}
