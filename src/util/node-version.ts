// Refuses an unsupported Node.js when the package is loaded. npm only warns of it, and a node would otherwise fail much later, at
// its first use of a newer API.

const OLDEST_MAJOR = 26;

/** Bun and Deno report the version of Node.js that they imitate, which says little about their APIs. */
const isNode = !("bun" in process.versions || "deno" in process.versions);

if (isNode && Number.parseInt(process.versions.node, 10) < OLDEST_MAJOR) {
  throw new Error(
    `raft-node needs Node.js ${OLDEST_MAJOR} or later, but this is ${process.versions.node}: upgrade Node.js`,
  );
}
