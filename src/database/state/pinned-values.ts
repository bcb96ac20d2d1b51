// Shows a state in memory as it was at one moment, while commands go on changing it. Only the objects that they change are copied,
// and each without the objects inside it.

import { isLeaf, kindOf, type ObjectKind, shellOf } from "../protocol/values/object-kinds.js";
import { ObjectMap, type WeakObjectSet } from "./object-tables.js";

/** The contents of one object. Bytes and dates have themselves as their only value. */
export interface Listing {
  readonly kind: ObjectKind;
  /** The key of each value, for an object or a Map. */
  readonly keys: readonly unknown[];
  readonly values: readonly unknown[];
}

const NO_KEYS: readonly unknown[] = [];
/** A larger listing is kept, because readers ask for it more than once. */
const MAX_UNKEPT_VALUES = 32;
/**
 * Deeper than this, a walk remembers every object, and not only those in `shared`. That set knows only the references that commands
 * have made, so the walk would otherwise never leave a cycle that a reader has created by changing the state.
 */
const MAX_TRUSTED_DEPTH = 64;

export class PinnedValues {
  readonly #kept = new ObjectMap<Listing>();

  /** @param shared contains at least the objects with several references. Default: any object may have several. */
  constructor(private readonly shared?: WeakObjectSet) {}

  /** Whether a walk may reach the object again. */
  mustRemember(object: object, depth: number): boolean {
    return depth > MAX_TRUSTED_DEPTH || (this.shared?.has(object) ?? true);
  }

  /** Must be called before an object of the state is changed. */
  preserve(object: object): void {
    if (this.#kept.get(object) !== undefined) return;
    const kind = kindOf(object);
    this.#kept.add(object, list(isLeaf(kind) ? shellOf(object, kind) : object, kind));
  }

  listingOf(object: object): Listing {
    const kept = this.#kept.get(object);
    if (kept !== undefined) return kept;
    const listing = list(object, kindOf(object));
    if (listing.values.length > MAX_UNKEPT_VALUES) this.#kept.add(object, listing);
    return listing;
  }

  /** Unlike `listingOf`, this keeps nothing. */
  listOnce(object: object, kind: ObjectKind): Listing {
    return this.#kept.get(object) ?? list(object, kind);
  }

  /** Copies nothing, so the result is valid only until the next command. */
  itemsOf(array: readonly unknown[]): readonly unknown[] {
    return this.#kept.get(array)?.values ?? array;
  }
}

/** Two arrays are built many times faster than a copy of a Map. */
function list(object: object, kind: ObjectKind): Listing {
  switch (kind) {
    case "object":
      return { kind, keys: Object.keys(object), values: Object.values(object) };
    case "map": {
      const map = object as Map<unknown, unknown>;
      return { kind, keys: [...map.keys()], values: [...map.values()] };
    }
    case "array":
    case "set":
      return { kind, keys: NO_KEYS, values: [...(object as Iterable<unknown>)] };
    default:
      return { kind, keys: NO_KEYS, values: [object] };
  }
}
