// Tables of objects that grow without a long pause. V8 rehashes a whole Map or WeakSet in one step, which takes 200 ms for a few
// million entries, so these begin a new one instead. Asking each of them is cheap for an object that has never been a key.

const SEGMENT_ENTRIES = 2 ** 18;

export class ObjectMap<Value> {
  #last = new Map<object, Value>();
  readonly #segments = [this.#last];

  get(key: object): Value | undefined {
    for (const segment of this.#segments) {
      const value = segment.get(key);
      if (value !== undefined) return value;
    }
    return undefined;
  }

  /** The key must be new. */
  add(key: object, value: Value): void {
    if (this.#last.set(key, value).size < SEGMENT_ENTRIES) return;
    this.#last = new Map();
    this.#segments.push(this.#last);
  }
}

export class WeakObjectSet {
  #last = new WeakSet<object>();
  readonly #segments = [this.#last];
  #added = 0;

  has(object: object): boolean {
    for (const segment of this.#segments) if (segment.has(object)) return true;
    return false;
  }

  add(object: object): void {
    if (this.has(object)) return;
    this.#last.add(object);
    this.#added += 1;
    if (this.#added % SEGMENT_ENTRIES !== 0) return;
    this.#last = new WeakSet();
    this.#segments.push(this.#last);
  }
}
