// Hashes and verifies passwords. Hashing is deliberately slow, and runs in the thread pool one password at a time, because disk
// I/O needs those threads too. Callers take turns, so a client that guesses passwords cannot starve the others.

import { createHmac, randomBytes, type ScryptOptions, scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { bcryptCost, matchesBcrypt } from "./bcrypt.js";

const derive = promisify<string, Buffer, number, ScryptOptions, Buffer>(scrypt);

/** OWASP's recommended cost: 16 MiB and about 200 ms. */
const SCRYPT_COST = { N: 2 ** 14, r: 8, p: 5 };
const SALT_BYTES = 16;
const HASH_BYTES = 32;
const MAX_WAITING = 100;
const MAX_KNOWN = 1_000;
/** Stands in for the hash of an unknown user, so that the check takes as long as for any other. */
const UNKNOWN_USER_HASH = formatHash(randomBytes(SALT_BYTES), randomBytes(HASH_BYTES));

export class Passwords {
  readonly #queue = new RoundRobin(
    MAX_WAITING,
    () => new RaftNodeError("inboxFull", `${MAX_WAITING} password checks are already queued; retry later`),
  );
  /**
   * Caches verified passwords, so that repeated logins are fast. The values are HMACs under a key that exists only in this
   * process.
   */
  readonly #known = new Map<string, Buffer>();
  readonly #key = randomBytes(HASH_BYTES);
  /** The checks in flight. After a node restarts, all clients of a user log in at once and share one check. */
  readonly #checks = new Map<string, Promise<boolean>>();

  /**
   * Returns the salted hash to store for a password.
   * @param caller identifies the client, for fair queuing
   * @throws RaftNodeError `inboxFull`
   */
  async hash(password: string, caller = ""): Promise<string> {
    const salt = randomBytes(SALT_BYTES);
    return formatHash(salt, await this.#derive(password, salt, SCRYPT_COST, caller));
  }

  /**
   * Returns true if the password matches the stored hash.
   * @param stored the result of `hash`; if undefined or empty, no password matches
   * @param name the user's name; keeps the checks of unknown users separate, so that timing does not reveal which users exist
   * @param caller identifies the client, for fair queuing
   * @throws RaftNodeError `inboxFull`
   */
  async verify(password: string, stored: string | undefined, name: string, caller = ""): Promise<boolean> {
    const quick = createHmac("sha256", this.#key).update(password).digest();
    const known = stored && this.#known.get(stored);
    if (known && timingSafeEqual(known, quick)) return true;
    const id = [quick.toString("base64url"), stored, name].join(" ");
    const check =
      this.#checks.get(id) ??
      this.#check(password, stored, quick, caller).finally(() => this.#checks.delete(id));
    this.#checks.set(id, check);
    return check;
  }

  async #check(
    password: string,
    stored: string | undefined,
    quick: Buffer,
    caller: string,
  ): Promise<boolean> {
    if (!(await this.#matches(password, stored || UNKNOWN_USER_HASH, caller)) || !stored) return false;
    if (this.#known.size >= MAX_KNOWN) this.#known.clear();
    this.#known.set(stored, quick);
    return true;
  }

  async #matches(password: string, stored: string, caller: string): Promise<boolean> {
    // Users that were imported from etcd keep their bcrypt hash until they get a new password.
    if (bcryptCost(stored) !== undefined)
      return this.#queue.take(caller, () => matchesBcrypt(password, stored));
    const [N, r, p, salt = "", expected = ""] = stored.split("$").slice(1);
    const cost = { N: Number(N), r: Number(r), p: Number(p) };
    const hash = await this.#derive(password, Buffer.from(salt, "base64url"), cost, caller);
    return timingSafeEqual(hash, Buffer.from(expected, "base64url"));
  }

  #derive(password: string, salt: Buffer, cost: ScryptOptions, caller: string): Promise<Buffer> {
    return this.#queue.take(caller, () => derive(password, salt, HASH_BYTES, cost));
  }
}

function formatHash(salt: Buffer, hash: Buffer): string {
  const { N, r, p } = SCRYPT_COST;
  return ["scrypt", N, r, p, salt.toString("base64url"), hash.toString("base64url")].join("$");
}

interface Waiting {
  readonly begin: () => Promise<void>;
  readonly refuse: () => void;
}

/**
 * Runs tasks one at a time, taking callers in turn, so that a caller with many requests delays only itself. p-queue would replace only
 * `#run`: it has neither turns nor eviction, and is still busy when the caller of the last task resumes.
 */
export class RoundRobin {
  /** The queue of each caller, in the order of their turns. No queue is empty. */
  readonly #waiting = new Map<string, Waiting[]>();
  #count = 0;
  #isBusy = false;

  /** @param maxCount the maximum number of queued and running tasks across all callers */
  constructor(
    private readonly maxCount: number,
    private readonly refusal: () => Error,
  ) {}

  /**
   * Queues `work`. Rejects with `refusal()` if there is no capacity, or if the task is evicted for a caller with fewer queued
   * tasks.
   */
  take<T>(caller: string, work: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const refuse = (): void => reject(this.refusal());
      const own = this.#waiting.get(caller) ?? [];
      if (this.#count >= this.maxCount && !this.#freeCapacity(own.length)) {
        refuse();
        return;
      }
      own.push({ begin: () => work().then(resolve, reject), refuse });
      this.#waiting.set(caller, own);
      this.#count += 1;
      if (!this.#isBusy) void this.#run();
    });
  }

  /**
   * Evicts the newest task of the longest queue, if that is fair. Returns true if it did.
   * @param ownCount the queue length of the caller that needs the capacity
   */
  #freeCapacity(ownCount: number): boolean {
    let longest: Waiting[] = [];
    for (const list of this.#waiting.values()) if (list.length > longest.length) longest = list;
    if (longest.length <= ownCount + 1) return false;
    longest.pop()?.refuse();
    this.#count -= 1;
    return true;
  }

  async #run(): Promise<void> {
    this.#isBusy = true;
    // Map iteration visits a re-inserted caller again, after the others.
    for (const [caller, own] of this.#waiting) {
      this.#waiting.delete(caller);
      const next = own.shift();
      if (own.length > 0) this.#waiting.set(caller, own);
      await next?.begin();
      this.#count -= 1;
    }
    this.#isBusy = false;
  }
}
