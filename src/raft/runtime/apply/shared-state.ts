// Notices that several machines keep their state in the same variable. A state that consists only of functions has its data in the
// variables around them, which may belong to the module instead of to one call of the factory.

import { hash } from "node:crypto";

/** The parts of a `MemoryState` that show and replace its data. */
export interface StateBytes {
  /** Returns undefined if the state cannot be saved yet. */
  readonly save: () => Buffer | undefined;
  readonly load: (bytes: Buffer) => void;
}

/** The states whose functions have the same text, and therefore probably come from one factory. */
interface Family {
  /** The snapshot of a state as the program has set it up, before any command. */
  blank: Buffer;
  readonly open: Set<StateBytes>;
  /** Set while none is open. The checksum is that of the data which it has left behind. */
  lastClosed: { readonly state: StateBytes; readonly checksum: string | undefined } | undefined;
  /** How many more changes are compared. It is 0 once the states have proved to be separate, and the family then holds none. */
  checksLeft: number;
}

/** Each check takes snapshots, and a state that no command changes would be checked for ever. */
const MAX_CHECKS = 100;
const OPTIONS_OF_A_STATE: readonly string[] = ["isWatched", "commandFormats"];
const SHARED =
  "several nodes or groups share one state, in a variable outside their functions: make it a field of a class, " +
  "as in `() => new MemoryStateMachine(new State())`";

const families = new Map<string, Family>();

export class SharedStateCheck {
  private constructor(
    private readonly own: StateBytes,
    private readonly family: Family,
  ) {}

  /**
   * Returns undefined for a state that needs no check. A variable that a closed machine has left behind is made blank again,
   * because the new machine begins at index 0. One that the program has set since then stays as it is.
   * @throws TypeError if an open machine has its data in the same variable
   */
  static of(state: object, own: StateBytes): SharedStateCheck | undefined {
    const text = textOfFunctions(state);
    if (text === undefined || families.get(text)?.checksLeft === 0) return undefined;
    const current = own.save();
    if (current === undefined) return undefined;
    const family = families.get(text) ?? {
      blank: current,
      open: new Set(),
      lastClosed: undefined,
      checksLeft: MAX_CHECKS,
    };
    families.set(text, family);
    const check = new SharedStateCheck(own, family);
    check.#join(current);
    return check;
  }

  /**
   * Call it before the state changes, and its result afterwards.
   * @returns a function that undoes the change and throws a TypeError if another open machine has changed too
   */
  beforeChange(): (() => void) | undefined {
    const { own, family } = this;
    const other = family.open.size > 1 ? family.open.values().find((state) => state !== own) : undefined;
    const before = other && own.save();
    if (other === undefined || before === undefined) return undefined;
    return () => {
      const after = own.save();
      if (after?.equals(before) !== false) {
        if (family.checksLeft > 1) family.checksLeft -= 1;
        else this.#endChecks();
      } else if (this.#revertsToo(other, after, before)) throw new TypeError(SHARED);
      else this.#endChecks();
    };
  }

  close(): void {
    const { own, family } = this;
    if (!family.open.delete(own) || family.open.size > 0) return;
    const leftBehind = own.save();
    family.lastClosed = { state: own, checksum: leftBehind && hash("sha256", leftBehind) };
  }

  #join(current: Buffer): void {
    const { own, family } = this;
    const [open] = family.open;
    const { lastClosed } = family;
    const other = open ?? lastClosed?.state;
    if (lastClosed !== undefined && lastClosed.checksum !== hash("sha256", current)) family.blank = current;
    family.open.add(own);
    family.lastClosed = undefined;
    if (other === undefined) return;
    if (current.equals(family.blank)) {
      if (other.save()?.equals(current) !== true) this.#endChecks();
    } else if (!this.#revertsToo(other, current, family.blank)) this.#endChecks();
    else if (open !== undefined) {
      own.load(current);
      family.open.delete(own);
      throw new TypeError(SHARED);
    }
  }

  /**
   * Whether loading `earlier` into this state also changes the other. If not, this state stays at `current`. Equal snapshots alone
   * prove nothing, because separate states can be equal.
   */
  #revertsToo(other: StateBytes, current: Buffer, earlier: Buffer): boolean {
    if (other.save()?.equals(current) !== true) return false;
    this.own.load(earlier);
    if (other.save()?.equals(earlier) === true) return true;
    this.own.load(current);
    return false;
  }

  #endChecks(): void {
    this.family.checksLeft = 0;
    this.family.open.clear();
    this.family.lastClosed = undefined;
  }
}

/** Returns undefined unless the state is a plain object of synchronous functions, without a field for its data. */
function textOfFunctions(state: object): string | undefined {
  if (Object.getPrototypeOf(Object.getPrototypeOf(state) ?? {}) !== null) return undefined;
  const members = Object.entries(Object.getOwnPropertyDescriptors(state))
    .filter(([name]) => !OPTIONS_OF_A_STATE.includes(name))
    .map(([, { value }]): unknown => value);
  const isSynchronous = (member: unknown): boolean =>
    Object.prototype.toString.call(member) === "[object Function]";
  return members.every(isSynchronous) ? members.join() : undefined;
}
