// Does what `copyValue` does, for a pinned state and in steps. Commands may run between two steps.

import type { Work } from "../../../util/work.js";
import {
  isLeaf,
  isObject,
  kindOf,
  notPlainData,
  setField,
  shellOf,
} from "../../protocol/values/object-kinds.js";
import { ObjectMap } from "../../state/object-tables.js";
import type { Listing, PinnedValues } from "../../state/pinned-values.js";

const VALUES_PER_STEP = 2_048;
/** Copying this many bytes counts as one value. */
const BYTES_PER_VALUE = 256;

/** A copy that is being filled. */
interface OpenCopy {
  readonly copy: object;
  readonly source: Listing;
  readonly depth: number;
  at: number;
}

/**
 * @param onShared is called for each further reference to an object
 * @throws TypeError if the value is not plain data
 */
export function* copyState<Root>(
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
