// Is loaded into a node with --import, and plays its surroundings: a name server, and an application that occupies the thread pool.
// No real name is ever looked up.

import dns from "node:dns";
import { openSync, read, readFile, writeSync } from "node:fs";
import { isIP } from "node:net";

export const POOL_THREADS = 4;

export function fakeLookups(namesFile) {
  const real = dns.lookup;
  dns.lookup = (host, options, done = options) => {
    if (isIP(host) !== 0) return real(host, options === done ? {} : options, done);
    // Like a real lookup, this needs a thread of the pool.
    readFile(namesFile, "utf8", (error, text) => {
      const { address, delayMs = 0 } = error === null ? (JSON.parse(text)[host] ?? {}) : {};
      setTimeout(() => {
        if (address === undefined)
          done(Object.assign(new Error(`${host} is not found`), { code: "ENOTFOUND" }));
        else if (options.all === true) done(null, [{ address, family: 4 }]);
        else done(null, address, 4);
      }, delayMs);
    });
  };
  return () => {
    dns.lookup = real;
  };
}

/** SIGUSR2 blocks every thread in a read from the pipe, until the test writes to it. */
function blockPoolOnSignal(pipe) {
  const descriptor = openSync(pipe, "r+");
  process.on("SIGUSR2", () => {
    for (let thread = 0; thread < POOL_THREADS; thread += 1)
      read(descriptor, Buffer.alloc(1), 0, 1, null, () => {});
  });
  // A process cannot exit while a thread is blocked.
  process.on("exit", () => writeSync(descriptor, Buffer.alloc(POOL_THREADS)));
}

const { JEPSEN_NAMES, JEPSEN_PIPE } = process.env;
if (JEPSEN_NAMES !== undefined) fakeLookups(JEPSEN_NAMES);
if (JEPSEN_PIPE !== undefined) blockPoolOnSignal(JEPSEN_PIPE);
