// Resolves the host names of all connections in this process. It uses the operating system's lookup, which knows hosts files and
// search domains, but cannot be cancelled and runs on the thread pool. By default, libuv runs two lookups at a time.
//
// - Every new connection looks its name up again, but a name has at most one lookup in flight.
// - While a lookup is slow or fails, the last good addresses are used.

import dns, { type LookupAddress } from "node:dns";
import type { Clock } from "../../node/ports.js";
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

interface Name {
  /** The last good result. */
  addresses: Addresses | undefined;
  /** An address that has led to the wrong party. It is tried last. */
  suspect: string | undefined;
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
    const { addresses, suspect } = name;
    if (addresses === undefined) throw error;
    const [first, second, ...others] = addresses;
    return first.address === suspect && second !== undefined ? [second, ...others, first] : addresses;
  }

  /** Looks the name up in the background, unless that was done a moment ago. */
  recheck(host: string): void {
    const name = this.#nameOf(host);
    if (this.clock.nowMs() - name.startedAtMs >= RECHECK_INTERVAL_MS) void this.#refresh(host, name);
  }

  /** Returns whether the name is known to have other addresses now. */
  hasMoved(host: string, from: string): boolean {
    return this.#names.get(host)?.addresses?.every(({ address }) => address !== from) === true;
  }

  /** Records that an address of the name has led to the wrong party. */
  suspect(host: string, address: string): void {
    this.#nameOf(host).suspect = address;
  }

  #nameOf(host: string): Name {
    const name = this.#names.get(host) ?? {
      addresses: undefined,
      suspect: undefined,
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
      if (error instanceof Error && "code" in error && error.code === "ENOTFOUND") {
        name.missingSinceMs ??= startedAtMs;
        if (startedAtMs - name.missingSinceMs >= MISSING_MS) name.addresses = undefined;
      }
      return error;
    } finally {
      name.lookup = undefined;
    }
  }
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
