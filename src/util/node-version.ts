// Refuses an unsupported Node.js when the package is loaded. npm only warns of it, and a node would otherwise fail much later, at
// its first use of a newer API.

/** The nghttp2 of 26.0 closes a connection when a client leaves a busy stream. */
const OLDEST = { major: 26, minor: 1 };

/** Bun and Deno report the version of Node.js that they imitate, which says little about their APIs. */
const isNode = !("bun" in process.versions || "deno" in process.versions);
const [major = 0, minor = 0] = process.versions.node.split(".").map(Number);
const isOlder = major < OLDEST.major || (major === OLDEST.major && minor < OLDEST.minor);

if (isNode && isOlder) {
  throw new Error(
    `raft-node needs Node.js ${OLDEST.major}.${OLDEST.minor} or later, but this is ${process.versions.node}: upgrade Node.js`,
  );
}
