// Keeps bookmarks, and the pages that older versions name in their messages, working after pages have moved. A static site cannot
// redirect, so each former address gets a small page that forwards the browser.

import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join, posix } from "node:path";
import { anchorsOf, pagePaths } from "../../scripts/links.mjs";

/** For each former page of docs/: its successor, and then the other pages that have taken sections of it. */
const MOVED = {
  addresses: ["operate/members", "operate/nodes-with-ids"],
  api: ["reference/api"],
  architecture: ["internals/architecture"],
  backups: ["operate/backups", "reference/store"],
  command: ["reference/command"],
  "command-machines": ["reference/command-machines"],
  "command-reference": ["reference/command-reference"],
  configuration: ["store/getting-started"],
  console: ["operate/console"],
  core: ["library/ready-loop", "reference/core", "internals/signals"],
  "database-client": ["database/clients", "reference/clients", "database/permissions"],
  "database-recipes": ["database/recipes", "database/backfills"],
  dependencies: ["internals/dependencies"],
  "diverged-replicas": ["operate/diverged-replicas"],
  "durable-machines": ["reference/command-machines"],
  embedding: ["database/guide", "database/backfills"],
  "embedding-reference": ["reference/database", "reference/node"],
  errors: ["reference/errors"],
  etcd: ["store/etcd", "reference/store"],
  "file-formats": ["internals/file-formats"],
  "foreign-members": ["library/raft-rs", "reference/core", "internals/signals"],
  "getting-started": ["store/getting-started"],
  glossary: ["how-it-works"],
  groups: ["library/groups", "reference/groups"],
  guide: ["database/guide"],
  kv: ["store/kv", "operate/network", "operate/clocks", "reference/store", "reference/limits"],
  leases: ["store/kv"],
  "library/core": ["library/ready-loop"],
  "library/envelope": ["library/ready-loop"],
  "library/foreign-members": ["library/raft-rs"],
  "library/playground": ["library/testing"],
  "library/raft-rs-differences": ["library/raft-rs"],
  "library/storage-contract": ["library/runtime"],
  "library/ticking": ["library/testing"],
  metrics: ["reference/metrics"],
  "migrating-from-etcd": ["store/etcd"],
  "operate/zones": ["operate/network"],
  operations: [
    "operate/restarts",
    "operate/nodes-with-ids",
    "operate/members",
    "operate/overload",
    "operate/disks",
    "operate/troubleshooting",
    "operate/network",
    "operate/clocks",
  ],
  "own-services": ["database/own-services", "library/services"],
  performance: ["reference/performance"],
  playground: ["library/testing"],
  "raft-rs-differences": ["library/raft-rs"],
  "ready-loop": ["library/ready-loop", "reference/core", "library/storage"],
  recovery: ["operate/recovery", "operate/backups"],
  "reference/access": ["operate/security", "operate/overload"],
  "reference/backups-and-recovery": ["operate/backups", "operate/recovery"],
  "reference/data-folder": ["operate/disks"],
  "reference/durable-machines": ["reference/command-machines"],
  "reference/file-formats": ["internals/file-formats", "operate/upgrading"],
  "reference/leases": ["database/leases"],
  "reference/messages": ["operate/troubleshooting"],
  "reference/older-versions": ["operate/older-versions"],
  "reference/own-services": ["database/own-services"],
  "reference/platforms": ["installing"],
  "reference/rows": ["database/tables"],
  "reference/special-cases": [
    "operate/troubleshooting",
    "operate/members",
    "operate/nodes-with-ids",
    "operate/restarts",
    "operate/clocks",
    "operate/network",
    "operate/overload",
    "operate/diverged-replicas",
  ],
  "reference/stories": ["internals/stories"],
  "reference/upgrading-your-machine": ["reference/command-machines"],
  "reference/views": ["database/views", "database/testing"],
  remedies: ["reference/remedies"],
  running: ["database/running", "operate/production"],
  security: ["operate/security", "operate/overload", "store/users", "operate/troubleshooting"],
  services: ["reference/services", "operate/proxies"],
  storage: ["operate/disks"],
  "storage-contract": ["library/runtime", "library/ready-loop"],
  "store/configuration": ["store/getting-started"],
  "store/leases": ["store/kv"],
  "store/migrating-from-etcd": ["store/etcd"],
  tables: ["database/tables"],
  testing: ["internals/testing"],
  "testing-your-machine": ["database/testing", "reference/test-tools"],
  troubleshooting: ["operate/troubleshooting", "reference/command"],
  upgrading: ["operate/upgrading", "operate/older-versions", "reference/command-machines"],
  "upgrading-your-machine": ["reference/command-machines"],
};

/** Writes the forwarding pages. A successor that does not exist throws, which fails the build. */
export function writeRedirects(outDir) {
  const decisions = pagePaths()
    .filter((path) => path.startsWith("docs/internals/decisions/"))
    .map((path) => `decisions/${posix.basename(path, ".md")}`)
    .map((former) => [former, [`internals/${former}`]]);
  for (const [former, successors] of [...Object.entries(MOVED), ...decisions]) {
    const targets = successors.map((page) => ({
      url: `${posix.relative(posix.dirname(former), page)}.html`,
      anchors: anchorsOf(`docs/${page}.md`),
    }));
    const file = join(outDir, "docs", `${former}.html`);
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, forwardingPage(targets));
  }
}

/** The page forwards to the first target that has the requested heading, or else to the first of all. */
function forwardingPage(targets) {
  const [{ url }] = targets;
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<link rel="icon" href="data:,">
<link rel="canonical" href="${url}">
<title>This page has moved</title>
<script>
const targets = ${JSON.stringify(targets)};
const { url } = targets.find(({ anchors }) => anchors.includes(location.hash.slice(1))) ?? targets[0];
location.replace(url + location.hash);
</script>
<noscript><meta http-equiv="refresh" content="0; url=${url}"></noscript>
<a href="${url}">This page has moved.</a>
`;
}
