// Resolves the host names of all connections in this process. It uses the operating system's lookup, which knows hosts files and
// search domains, but cannot be cancelled and runs on the thread pool. By default, libuv runs two lookups at a time.
//
// - Every new connection looks its name up again, but a name has at most one lookup in flight.
// - While a lookup is slow or fails, the last good addresses are used.

import dns, { type LookupAddress } from "node:dns";
import type { Clock } from "../../util/clock.js";
import { hasCode } from "../../util/thrown.js";
import { TransportError } from "../transport-errors.js";

export type Addresses = readonly [LookupAddress, ...LookupAddress[]];

/** How long connections wait for a lookup of a name without known addresses. A later result serves later connections. */
const DEADLINE_MS = 2_000;
/** How long they wait if addresses are known. */
const SLOW_MS = 250;
/** The addresses of a name that has not existed for this long may belong to someone else. Kubernetes caches its absence for 30 s. */
const MISSING_MS = 60_000;
const RECHECK_INTERVAL_MS = 1_000;
/** Peers advertise names, so their number must be limited. */
const MAX_NAMES = 1_024;

/** The intended peer has accepted a call at this address. Each occasion is a new object. */
export interface Proof {
  readonly address: string;
}

interface Name {
  /** The last good result. */
  addresses: Addresses | undefined;
  /** The addresses that have led to the wrong party, latest last. They are tried last. */
  suspects: readonly string[];
  /** Its address is tried first. */
  proof: Proof | undefined;
  /** The lookup in flight. It resolves with its error, if any. */
  lookup: Promise<unknown> | undefined;
  startedAtMs: number;
  missingSinceMs: number | undefined;
}

export class Resolver {
  /** Least recently used first. */
  readonly #names = new Map<string, Name>();

  constructor(private readonly clock: Pick<Clock, "nowMs" | "after">) {}

  /** @throws the error of the lookup, or TransportError `frozen` after the deadline, unless addresses are known */
  async resolve(host: string): Promise<Addresses> {
    const name = this.#nameOf(host);
    const lookup = this.#refresh(host, name);
    const patienceMs = name.addresses === undefined ? DEADLINE_MS : SLOW_MS;
    const error = await new Promise<unknown>((resolve) => {
      const cancel = this.clock.after(name.startedAtMs + patienceMs - this.clock.nowMs(), () =>
        resolve(
          new TransportError("frozen", `the lookup of ${host} has not finished within ${patienceMs} ms`),
        ),
      );
      void lookup.then(resolve).then(cancel);
    });
    const { addresses, suspects, proof } = name;
    if (addresses === undefined) throw error;
    const rank = ({ address }: LookupAddress): number =>
      address === proof?.address ? -2 : suspects.indexOf(address);
    const copy: [...Addresses] = [...addresses];
    return copy.sort((one, other) => rank(one) - rank(other));
  }

  /** Looks the name up in the background, unless that was done a moment ago. */
  recheck(host: string): void {
    const name = this.#nameOf(host);
    if (this.clock.nowMs() - name.startedAtMs >= RECHECK_INTERVAL_MS) void this.#refresh(host, name);
  }

  /**
   * Returns whether the name has other addresses now, or the peer has been found at another one.
   * @param tried the proof at the time of connecting. Its address could not be reached then, so it is no reason to connect again
   */
  hasMoved(host: string, from: string, tried: Proof | undefined): boolean {
    const name = this.#names.get(host);
    if (name?.addresses === undefined) return false;
    const { proof } = name;
    return !hasAddress(name, from) || (proof !== undefined && proof !== tried && proof.address !== from);
  }

  proofOf(host: string): Proof | undefined {
    return this.#names.get(host)?.proof;
  }

  /** Records that an address of the name has led to the intended peer. */
  prove(host: string, address: string): void {
    this.#nameOf(host).proof = { address };
  }

  /** Records that an address of the name has led to the wrong party. */
  suspect(host: string, address: string): void {
    const name = this.#nameOf(host);
    name.suspects = [...name.suspects.filter((each) => each !== address && hasAddress(name, each)), address];
    if (name.proof?.address === address) name.proof = undefined;
  }

  #nameOf(host: string): Name {
    const name = this.#names.get(host) ?? {
      addresses: undefined,
      suspects: [],
      proof: undefined,
      lookup: undefined,
      startedAtMs: Number.NEGATIVE_INFINITY,
      missingSinceMs: undefined,
    };
    this.#names.delete(host);
    this.#names.set(host, name);
    const [oldest = host] = this.#names.keys();
    if (this.#names.size > MAX_NAMES) this.#names.delete(oldest);
    return name;
  }

  #refresh(host: string, name: Name): Promise<unknown> {
    if (name.lookup !== undefined) return name.lookup;
    name.startedAtMs = this.clock.nowMs();
    name.lookup = this.#lookUp(host, name);
    return name.lookup;
  }

  async #lookUp(host: string, name: Name): Promise<unknown> {
    const { startedAtMs } = name;
    try {
      name.addresses = await systemLookup(host);
      name.missingSinceMs = undefined;
      return undefined;
    } catch (error) {
      if (hasCode(error, "ENOTFOUND")) {
        name.missingSinceMs ??= startedAtMs;
        if (startedAtMs - name.missingSinceMs >= MISSING_MS) name.addresses = undefined;
      }
      return error;
    } finally {
      name.lookup = undefined;
    }
  }
}

function hasAddress({ addresses }: Name, wanted: string): boolean {
  return addresses?.some(({ address }) => address === wanted) === true;
}

/** Looks a name up as `net.connect` does. */
function systemLookup(host: string): Promise<Addresses> {
  const hints = process.platform === "win32" ? 0 : dns.ADDRCONFIG;
  return new Promise((resolve, reject) => {
    dns.lookup(host, { all: true, hints }, (error, addresses) => {
      const [first, ...others] = error === null ? addresses : [];
      if (first === undefined) reject(error ?? new Error(`${host} has no address`));
      else resolve([first, ...others]);
    });
  });
}

/** The resolver of this process. The connection that waits for a lookup decides whether the process stays alive. */
export const sharedResolver: Resolver = new Resolver({
  nowMs: () => performance.now(),
  after: (delayMs, run) => {
    const timer = setTimeout(run, Math.max(0, delayMs)).unref();
    return () => clearTimeout(timer);
  },
});
