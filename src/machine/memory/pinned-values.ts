// Shows a state in memory as it was at one moment, while commands go on changing it. Only the objects that they change are copied,
// and each without the objects inside it.

import { isLeaf, kindOf, type ObjectKind, shellOf } from "../object-kinds.js";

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

export class PinnedValues {
  readonly #kept = new Map<object, Listing>();

  /** Must be called before an object of the state is changed. */
  preserve(object: object): void {
    if (this.#kept.has(object)) return;
    const kind = kindOf(object);
    this.#kept.set(object, list(isLeaf(kind) ? shellOf(object, kind) : object, kind));
  }

  listingOf(object: object): Listing {
    const listing = this.#kept.get(object) ?? list(object, kindOf(object));
    if (listing.values.length > MAX_UNKEPT_VALUES) this.#kept.set(object, listing);
    return listing;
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
