// Checks deploy/ against the code: the command itself parses the settings and variables, metrics are looked up in a scrape of a
// real node, and ports and grace periods are compared across files. test/e2e/templates runs the containers' commands.

import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { parseAllDocuments } from "yaml";
import { OTHER_VARIABLES } from "../src/cli/config/configuration.js";
import { environmentName, SETTING_NAMES, SETTINGS } from "../src/cli/config/settings.js";
import { defineDatabase, embedRaftNode } from "../src/index.js";
import { type PlacementCenter, startPlacementCenter } from "../src/store/server.js";
import { runInProcess } from "./cli/recorded-output.js";
import { freePorts } from "./support/ports.js";
import { filesUnder, PROJECT_ROOT, readText } from "./support/source-files.js";
import { TestProcess } from "./support/test-process.js";

const PEER_PORT = "7001";
const HTTP_PORT = "8001";
/** The seats service's own port, and those at which Compose publishes it. */
const SEATS_PORTS = /^300[0-3]$/;
const USER = "10001";
/** The longest shutdown: 30 s for the node and 2 s for its listeners. */
const MIN_GRACE_SECONDS = 32;

const dockerfile = readText("deploy/Dockerfile");
const compose = readText("deploy/compose.yaml");
const kubernetes = readText("deploy/kubernetes/statefulset.yaml");
const unit = readText("deploy/systemd/placement-center.service");
const alerts = readText("deploy/prometheus/alerts.yaml");
const dashboard = readText("deploy/grafana/dashboard.json");
const files = filesUnder("deploy");

let folder = "";
let center: PlacementCenter | undefined;
let baseUrl = "";
let unusedPort = 0;

beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), "placement-center-deploy-"));
  [unusedPort = 0] = await freePorts(1);
  // The other member never responds, but peer metrics are exported anyway.
  center = await startPlacementCenter({
    id: 1n,
    clusterId: "deploy",
    dataDir: join(folder, "data"),
    listen: "127.0.0.1:0",
    http: "127.0.0.1:0",
    members: new Map([
      [1n, "127.0.0.1:2"],
      [2n, `127.0.0.1:${unusedPort}`],
    ]),
  });
  baseUrl = `http://127.0.0.1:${center.httpAddress?.port}`;
});

afterAll(async () => {
  await center?.stop();
  rmSync(folder, { recursive: true, force: true });
});

test("the package includes deploy/", () => {
  const manifest: { files: string[] } = JSON.parse(readText("package.json"));
  expect(manifest.files).toContain("deploy");
});

describe("deployment files", () => {
  test.each(files.filter((path) => path.endsWith(".yaml")))("%s is well-formed YAML", (path) => {
    const documents = parseAllDocuments(readText(path));
    expect(documents.length).toBeGreaterThan(0);
    expect(documents.flatMap(({ errors, warnings }) => [...errors, ...warnings])).toEqual([]);
  });

  test("only known environment variables are set", () => {
    const known = new Set([
      ...SETTING_NAMES.map((name) => environmentName(SETTINGS[name].key)),
      ...OTHER_VARIABLES,
    ]);
    const wrong = files.flatMap((path) =>
      [...readText(path).matchAll(/\bPLACEMENT_\w+/g)]
        .map(([name]) => name)
        .filter((name) => !known.has(name))
        .map((name) => `${path} sets ${name}`),
    );
    expect(wrong).toEqual([]);
  });

  test("nodes get enough time to stop", () => {
    const graces = [
      only(compose, /stop_grace_period: (\d+)s/g),
      only(kubernetes, /terminationGracePeriodSeconds: (\d+)/g),
      only(readText("deploy/seats/compose.yaml"), /stop_grace_period: (\d+)s/g),
      only(readText("deploy/seats/statefulset.yaml"), /terminationGracePeriodSeconds: (\d+)/g),
      only(unit, /^TimeoutStopSec=(\d+)$/gm),
    ];
    expect(new Set(graces).size).toBe(1);
    expect(Number(graces[0])).toBeGreaterThan(MIN_GRACE_SECONDS);
  });
});

describe("Docker image", () => {
  const stages = dockerfile.split(/^FROM /m).slice(1);
  const last = stages.at(-1) ?? "";

  test("runs as a non-root user whose id matches its folder and Kubernetes", () => {
    const user = only(last, /^USER (\S+)$/gm);
    expect(user).toBe(`${USER}:${USER}`);
    expect(last.indexOf("\nUSER ")).toBeLessThan(last.indexOf("\nENTRYPOINT "));
    expect(last.indexOf("\nUSER ")).toBeGreaterThan(last.lastIndexOf("\nRUN chmod "));
    expect(last).toContain(`--owner=${USER} --group=${USER}`);
    expect(kubernetes).toContain("runAsNonRoot: true");
    for (const key of ["runAsUser", "runAsGroup", "fsGroup"]) {
      expect(kubernetes).toContain(`${key}: ${USER}\n`);
    }
  });

  test("runs on its build image, with locked production dependencies only", () => {
    const [buildImage, runImage] = stages.map((stage) => stage.split(/\s/)[0]);
    expect(runImage).toBe(buildImage);
    expect(stages[0]).toContain("RUN npm ci\n");
    expect(stages[0]).toContain("npm prune --omit=dev");
    expect(last).not.toMatch(/npm|COPY (\.|src)/);
  });

  test("copies only files that exist and that .dockerignore allows", () => {
    const allowed = readText("deploy/Dockerfile.dockerignore")
      .split("\n")
      .filter((line) => line.startsWith("!"))
      .map((line) => line.slice(1));
    const copied = [...dockerfile.matchAll(/^COPY (?!--from)(.+) \S+$/gm)].flatMap(([, names = ""]) =>
      names.split(" "),
    );
    expect([...copied].sort()).toEqual([...allowed].sort());
    for (const name of copied) expect(existsSync(join(PROJECT_ROOT, name)), name).toBe(true);
  });

  test("links the command that package.json names", () => {
    const { bin }: { bin: Record<string, string> } = JSON.parse(readText("package.json"));
    expect(last).toContain(`ln -s /opt/placement-center/${bin["raft-node"]} /usr/local/bin/raft-node`);
    expect(unit).toMatch(new RegExp(`^ExecStart=\\S+ /opt/placement-center/${bin["raft-node"]} `, "m"));
    const { version }: { version: string } = JSON.parse(readText("package.json"));
    for (const text of [dockerfile, compose, kubernetes, readText("deploy/README.md")]) {
      expect(new Set([...text.matchAll(/placement-center:(\d\S*)/g)].map(([, tag]) => tag))).toEqual(
        new Set([version]),
      );
    }
  });

  test.each([
    [200, 0],
    [503, 1],
  ])("the health check maps /readyz status %i to exit code %i", async (httpStatus, exitCode) => {
    const server = createServer((request, response) => {
      response.writeHead(request.url === "/readyz" ? httpStatus : 404).end("ok");
    }).listen(0, "127.0.0.1");
    await once(server, "listening");
    onTestFinished(() => void server.close());
    const address = server.address();
    const port = typeof address === "object" && address !== null ? address.port : 0;
    expect(await healthcheck(`http://127.0.0.1:${port}/readyz`)).toBe(exitCode);
  });

  test("the health check fails without a listener or without a leader", async () => {
    expect(await healthcheck(`http://127.0.0.1:${unusedPort}/readyz`)).toBe(1);
    expect(await healthcheck(`${baseUrl}/readyz`)).toBe(1);
    expect(await healthcheck(`${baseUrl}/livez`)).toBe(0);
  });
});

describe("settings", () => {
  test("the systemd node has valid settings", async () => {
    const settings = await effective({}, fileWith(readText("deploy/systemd/node.toml")));
    expect(settings["addresses"]?.split(",")).toContain(settings["advertise"]);
    // An operator who follows these files creates the certificates with the manual's commands.
    const commonName = only(readText("docs/operate/security.md"), /issue node-\$id (\S+)/g);
    expect(settings["tls-peer-names"]).toBe(commonName);
    expect(settings["data"]).toMatch(new RegExp(`^/var/lib/${only(unit, /^StateDirectory=(\S+)$/gm)}/`));
    expectUsualPorts(settings);
  });

  test("the image's defaults are valid given ids, join and insecure peers", async () => {
    const set = [...dockerfile.matchAll(/(PLACEMENT_\w+)=(\S+)/g)].map(([, name = "", value = ""]) => [
      name,
      value,
    ]);
    const settings = await effective({
      ...Object.fromEntries(set),
      PLACEMENT_ID: "1",
      PLACEMENT_CLUSTER_ID: "c",
      PLACEMENT_JOIN: "true",
      PLACEMENT_INSECURE_PEERS: "true",
    });
    expectUsualPorts(settings);
    expect(settings["data"]).toContain(only(dockerfile, /^VOLUME (\S+)$/gm));
  });
});

describe("ports and probes", () => {
  test("all files use the same ports", () => {
    expect(only(dockerfile, /^EXPOSE (.+)$/gm)).toBe(`${PEER_PORT} ${HTTP_PORT}`);
    expect([...kubernetes.matchAll(/(?:port|containerPort): (\d+)/g)].map(([, port]) => port)).toEqual([
      PEER_PORT,
      HTTP_PORT,
      PEER_PORT,
      HTTP_PORT,
    ]);
    const wrong = files.flatMap((path) =>
      [...readText(path).matchAll(/[a-z0-9]:(\d{4,5})(?=[/",\s`]|$)/g)]
        .filter(([, port = ""]) => port !== PEER_PORT && port !== HTTP_PORT)
        .filter(([, port = ""]) => port !== USER && !SEATS_PORTS.test(port))
        .map(([found]) => `${path}: ${found}`),
    );
    expect(wrong).toEqual([]);
  });

  test("probes use HTTPS and paths that a node serves", async () => {
    const paths = [
      ...kubernetes.matchAll(/(\w+)Probe:\n\s+httpGet:\n\s+path: (\S+)\n\s+port: http\n\s+scheme: HTTPS/g),
    ];
    expect(paths.map(([, kind, path]) => `${kind} ${path}`)).toEqual([
      "startup /livez",
      "liveness /livez",
      "readiness /readyz",
    ]);
    const statuses = ["/livez", "/readyz"].map(async (path) => (await fetch(`${baseUrl}${path}`)).status);
    expect(await Promise.all(statuses)).toEqual([200, 503]);
  });
});

async function scrapeDatabase(): Promise<string> {
  const replica = await embedRaftNode({
    id: 1,
    clusterId: "deploy",
    dataDir: join(folder, "database"),
    members: [{ id: 1, address: "127.0.0.1:2" }],
    listen: "127.0.0.1:0",
    http: "127.0.0.1:0",
    machine: defineDatabase({ tables: {}, commands: {} }),
  });
  try {
    return await (await fetch(`http://127.0.0.1:${replica.httpAddress?.port}/metrics`)).text();
  } finally {
    await replica.close();
  }
}

describe("alerts and dashboard", () => {
  /** The labels of each metric. The initial entries are exported only after a message from a peer, with TLS, with many groups, or during a fault. */
  const exported = new Map<string, ReadonlySet<string>>([
    ["raftnode_network_peer_received_failures_total", new Set(["From"])],
    ["raftnode_tls_certificate_expiry_timestamp_seconds", new Set(["file"])],
    ["raftnode_server_unlisted_voter_silent", new Set(["voter", "address"])],
    ["raftnode_groups", new Set(["state"])],
    ["raftnode_groups_without_leader", new Set()],
    ["raftnode_groups_led", new Set()],
    ["raftnode_groups_impaired", new Set()],
    ["raftnode_groups_diverged", new Set()],
    ["raftnode_groups_stuck", new Set(["cause"])],
    ["raftnode_network_one_way_peers", new Set()],
  ]);

  beforeAll(async () => {
    // A peer's metrics appear with the first message to it. The node campaigns within seconds.
    const scrape = await vi.waitFor(
      async () => {
        const text = await (await fetch(`${baseUrl}/metrics`)).text();
        expect(text).toContain('raftnode_network_peer_sent_failures_total{To="2"');
        return text;
      },
      { timeout: 20_000, interval: 50 },
    );
    for (const [, name = "", labels = ""] of `${scrape}${await scrapeDatabase()}`.matchAll(
      /^(\w+)(?:\{(.*)\})? /gm,
    )) {
      exported.set(name, new Set([...labels.matchAll(/(\w+)="/g)].map(([, label = ""]) => label)));
    }
  });

  test.each([
    ["alerts.yaml", alerts],
    ["dashboard.json", dashboard],
  ])("%s names only metrics that a node exports", (_, text) => {
    const named = new Set(metricsIn(text));
    expect(named.size).toBeGreaterThan(5);
    expect([...named].filter((name) => !exported.has(name))).toEqual([]);
  });

  test("every rule has a unique name, expression, severity, annotations and test", () => {
    const rules = alerts.split(/^ {6}- alert: /m).slice(1);
    const names = rules.map((rule) => rule.split("\n")[0]);
    expect(new Set(names).size).toBe(names.length);
    const scenarios = readText("deploy/prometheus/alerts.test.yaml");
    expect(names.filter((name) => !scenarios.includes(`alertname="${name}"`))).toEqual([]);
    for (const rule of rules) {
      expect(rule).toMatch(/\n {8}expr: \S/);
      expect(rule).toMatch(/\n {10}severity: (warning|critical)\n/);
      expect(rule).toMatch(/\n {10}summary: ".+"\n {10}description: ".+"/);
    }
    for (const expression of alerts.match(/expr: .*/g) ?? []) expect(balanced(expression)).toBe(true);
  });

  test("expressions, annotations and legends use only labels that their metrics have", () => {
    const { panels }: { panels: readonly Panel[] } = JSON.parse(dashboard);
    const queries = [
      ...alerts.split(/^ {6}- alert: /m).slice(1),
      ...panels.flatMap(({ targets }) => targets.map(({ expr, legendFormat }) => `${expr}\n${legendFormat}`)),
    ];
    const wrong = queries.flatMap((query) => {
      const labels = metricsIn(query).flatMap((name) => [...(exported.get(name) ?? [])]);
      // Prometheus adds the first two to every scraped series.
      const available = ["job", "instance", ...labels];
      const grouped = [...query.matchAll(/\bby \(([^)]+)\)/g)].flatMap(([, names = ""]) => names.split(", "));
      const left = grouped.length > 0 && !query.includes("group_right") ? grouped : available;
      const interpolated = [...query.matchAll(/\{\{\s*(?:\$labels\.)?(\w+)\s*\}\}/g)].map(
        ([, name = ""]) => name,
      );
      const unknown = [
        ...grouped.filter((name) => !available.includes(name)),
        ...interpolated.filter((name) => !left.includes(name)),
      ];
      return unknown.map((name) => `${name} in ${query}`);
    });
    expect(wrong).toEqual([]);
  });

  test("every panel has a unique id and position, and well-formed queries", () => {
    const { panels }: { panels: readonly Panel[] } = JSON.parse(dashboard);
    expect(new Set(panels.map(({ id }) => id)).size).toBe(panels.length);
    const places = panels.map(({ gridPos }) => `${gridPos.x},${gridPos.y}`);
    expect(new Set(places).size).toBe(panels.length);
    for (const { title, gridPos, targets } of panels) {
      expect(gridPos.x + gridPos.w, title).toBeLessThanOrEqual(24);
      expect(targets.length, title).toBeGreaterThan(0);
      for (const { expr } of targets) expect(balanced(expr), expr).toBe(true);
    }
  });
});

interface Panel {
  readonly id: number;
  readonly title: string;
  readonly gridPos: { readonly x: number; readonly y: number; readonly w: number };
  readonly targets: readonly { readonly expr: string; readonly legendFormat: string }[];
}

function metricsIn(text: string): string[] {
  return [...text.matchAll(/\b(?:raftnode|process|nodejs)_\w+/g)].map(([name]) => name);
}

/** Returns the settings that `start --check-config` derives from variables and a file. It rejects whatever a node would reject. */
async function effective(
  variables: Readonly<Record<string, string>>,
  file?: string,
): Promise<Record<string, string | null>> {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  onTestFinished(() => {
    vi.unstubAllEnvs();
  });
  const from = file === undefined ? [] : ["--config", file];
  const { status, lines, notes } = await runInProcess("start", ...from, "--check-config", "--json");
  expect(status, notes).toBe(0);
  const settings: Record<string, { value: string | null }> = JSON.parse(lines[0] ?? "");
  return Object.fromEntries(Object.entries(settings).map(([key, { value }]) => [key, value]));
}

function expectUsualPorts(settings: Readonly<Record<string, string | null>>): void {
  expect(settings["listen"]).toBe(`0.0.0.0:${PEER_PORT}`);
  expect(settings["http"]).toBe(`0.0.0.0:${HTTP_PORT}`);
}

function fileWith(text: string): string {
  const file = join(mkdtempSync(join(folder, "settings-")), "node.toml");
  writeFileSync(file, text);
  return file;
}

/** The exit status of the container's health check. */
async function healthcheck(url: string): Promise<unknown> {
  const script = join(PROJECT_ROOT, "deploy/docker/healthcheck.mjs");
  const { status } = await new TestProcess(process.execPath, [script], { env: { HEALTHCHECK_URL: url } })
    .finished;
  return status;
}

/** Returns the capture of the only match, and asserts that there is exactly one. */
function only(text: string, pattern: RegExp): string {
  const found = [...text.matchAll(pattern)].map(([, value = ""]) => value);
  expect(found, `${pattern}`).toHaveLength(1);
  return found[0] ?? "";
}

function balanced(expression: string): boolean {
  const open: string[] = [];
  const pairs: Readonly<Record<string, string>> = { ")": "(", "}": "{", "]": "[" };
  for (const sign of expression.replaceAll(/"[^"]*"/g, "")) {
    if ("({[".includes(sign)) open.push(sign);
    else if (sign in pairs && open.pop() !== pairs[sign]) return false;
  }
  return open.length === 0;
}
