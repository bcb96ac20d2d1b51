// Renders the reference of metrics from the calls that write them, so that it cannot miss or misname one. It reads the source instead of
// scraping a node, because many series exist only after a failure, or only on one kind of node.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parseSync, Visitor } from "oxc-parser";

/** src/store/etcd is left out: its metrics are etcd's, and the page lists them separately. */
const FOLDERS = ["src/server", "src/database/server", "src/store/kv"];
const WRITES_METRIC = /\btext\.(counter|gauge|histogram|raw)\b/;
/** A metric is listed in the last section that matches its name. */
const SECTIONS = [
  ["Raft", /^raftnode_server_/],
  ["Writes and reads", /^raftnode_server_.*(proposal|appl|read)/],
  ["Disk", /^raftnode_(disk_|server_(slow_appends|quota|out_of_space))/],
  ["Between nodes", /^raftnode_(network_|server_inbox)/],
  ["Snapshots", /^raftnode_(snap|network_snapshot)_/],
  ["Typed machines", /^raftnode_machine_/],
  ["Databases", /^raftnode_database_/],
  ["The key-value store", /^raftnode_mvcc_/],
  ["Your own services", /^raftnode_rpc_/],
  ["Access", /^raftnode_(access_|tls_|rpc_(waiting|evictions))/],
  ["The process", /^(raftnode_)?(build|process|nodejs)_/],
  ["Many groups", /^raftnode_groups/],
];

/** @param {string} root the project root */
export function metricsReference(root) {
  const metrics = FOLDERS.flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true })
      .filter((name) => name.endsWith(".ts"))
      .flatMap((name) => metricsIn(join(root, folder, name))),
  );
  return SECTIONS.map(([title]) => {
    const rows = new Set(metrics.filter(({ name }) => sectionOf(name) === title).map(rowOf));
    return [`### ${title}`, "", "| name | meaning |", "| --- | --- |", ...[...rows].sort()].join("\n");
  }).join("\n\n");
}

function sectionOf(name) {
  const section = SECTIONS.findLast(([, pattern]) => pattern.test(name));
  if (section === undefined) throw new Error(`add a section for ${name} to scripts/metrics-reference.mjs`);
  return section[0];
}

function rowOf({ name, type, help, labels }) {
  const by = labels.length === 0 ? "" : ` by ${labels.map((label) => `\`${label}\``).join(", ")}`;
  return `| \`${name}\` | ${help} A ${type}${by}. |`;
}

/** Returns the metrics that a file writes to a `PrometheusText`, which is always called `text`. */
function metricsIn(path) {
  const source = readFileSync(path, "utf8");
  if (!WRITES_METRIC.test(source)) return [];
  const constants = new Map();
  const metrics = [];
  /** A name stands for its latest declaration. */
  const resolve = (node, type) => {
    const value = node.type === "Identifier" ? constants.get(node.name) : node;
    if (value?.type === type) return value;
    throw new Error(
      `${path}: write ${source.slice(node.start, node.end)} as a literal, so that the manual can list its metric`,
    );
  };
  const textOf = (node) => resolve(node, "Literal").value;
  const labelsOf = (node) =>
    resolve(node, "ObjectExpression").properties.flatMap(
      ({ key, argument }) => key?.name ?? labelsOf(argument),
    );
  const metricOf = (method, [name, second, third, labels]) =>
    method === "raw"
      ? { name: textOf(name), type: textOf(second), help: textOf(third), labels: [] }
      : {
          name: `raftnode_${textOf(name)}`,
          type: method,
          help: textOf(second),
          labels: labels ? labelsOf(labels) : [],
        };
  new Visitor({
    VariableDeclarator: ({ id, init }) => constants.set(id.name, init),
    CallExpression({ callee: { object, property }, arguments: args }) {
      if (WRITES_METRIC.test(`${object?.name}.${property?.name}`))
        metrics.push(metricOf(property.name, args));
    },
  }).visit(parseSync(path, source).program);
  return metrics;
}
