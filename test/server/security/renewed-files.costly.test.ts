// Files that can be replaced while a node runs. After a reload, the node uses what a freshly started node would use, or keeps its
// previous values if that node could not start. These tests use real files, and reload explicitly or by advancing the clock.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import type { TlsMaterial } from "../../../src/rpc/dialing/tls.js";
import { NodeAccess } from "../../../src/server/security/access.js";
import { Certificates } from "../../../src/server/security/tls.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { PrometheusText } from "../../../src/server/services/monitoring/prometheus-text.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { propertyRuns } from "../../support/property.js";

const OFTEN = { reloadIntervalMs: 500 };
const VERSIONS = [0, 1, 2] as const;
const identities = VERSIONS.map((version) =>
  createAuthority(`authority ${version}`).issue("node", { until: `4${version}0101` }),
);
const operators = VERSIONS.map((version) => createToken(`operator-${version}`, ["admin"]));
const peers = VERSIONS.map((version) => createToken(`peer-${version}`, ["peer"]));

/** The contents of each file, by version. */
const FILES = {
  cert: identities.map(({ cert }) => cert),
  key: identities.map(({ key }) => key),
  ca: identities.map(({ ca }) => ca),
  tokens: operators.map((token) => tokenLines(token).join("\n")),
  peerToken: peers.map(({ token }) => `${token}\n`),
};

type File = keyof typeof FILES;
type Version = (typeof VERSIONS)[number];
type Content = Version | "nonsense" | "missing";

const NAMES: readonly File[] = ["cert", "key", "ca", "tokens", "peerToken"];

class Folder {
  readonly #dir = mkdtempSync(join(tmpdir(), "raft-node-renewed-"));

  constructor() {
    for (const name of NAMES) this.write(name, 0);
  }

  path(name: File): string {
    return join(this.#dir, name);
  }

  write(name: File, content: Content): void {
    const text = typeof content === "number" ? FILES[name][content] : content;
    if (content === "missing") rmSync(this.path(name), { force: true });
    else writeFileSync(this.path(name), text ?? "", { mode: 0o600 });
  }

  remove(): void {
    rmSync(this.#dir, { recursive: true, force: true });
  }
}

/** Loads these files as a node does. */
async function load(folder: Folder, reloads: { readonly reloadIntervalMs?: number } = OFTEN) {
  const clock = new ManualClock();
  const logger = new RecordingLogger();
  const tls = {
    certFile: folder.path("cert"),
    keyFile: folder.path("key"),
    caFile: folder.path("ca"),
    ...reloads,
  };
  const dateMs = () => Date.UTC(2030, 0, 1);
  const certificates = await Certificates.load(tls, { clock, logger, dateMs });
  const access = await NodeAccess.load({
    tls,
    addresses: {},
    hasPeers: true,
    clock,
    logger,
    access: {
      tokensFile: folder.path("tokens"),
      peerTokenFile: folder.path("peerToken"),
      ...reloads,
    },
  });
  let served: TlsMaterial = certificates.current;
  certificates.onRenewed((material) => {
    served = material;
  });
  const reloadNow = async () => {
    const [isTlsNew, isAccessNew] = await Promise.all([certificates.reload(), access.reload()]);
    return { isTlsNew, isAccessNew };
  };
  const inUse = () => ({
    served,
    dialledWith: certificates.current,
    ends: certificates.expiry,
    welcome: operators.filter(({ token }) => isWelcome(access, token)).map(({ name }) => name),
    shown: access.authorization(),
  });
  const close = () => {
    certificates.close();
    access.close();
    expect(clock.timerCount).toBe(0);
  };
  return { clock, certificates, access, reloadNow, inUse, close };
}

function isWelcome({ guard }: NodeAccess, token: string): boolean {
  const connection = {
    remoteAddress: "10.0.0.9",
    isEncrypted: true,
    isCertified: false,
    certificateNames: [],
  };
  try {
    guard({
      method: RaftMetricsService.method.metrics,
      connection,
      authorization: `Bearer ${token}`,
      host: undefined,
    });
    return true;
  } catch {
    return false;
  }
}

/** Returns the reload failures of the token files. */
function failuresOf(access: NodeAccess) {
  const text = new PrometheusText("");
  access.writeMetrics(text);
  const read = (name: string) => Number(new RegExp(`^${name} (\\d+)$`, "m").exec(text.toString())?.[1]);
  return {
    failures: read("access_reload_failures_total"),
    isFailing: read("access_reload_failing") === 1,
  };
}

/** A simple reference model of reloading. */
class PlainFiles {
  readonly #onDisk = new Map<File, Content>(NAMES.map((name) => [name, 0]));
  readonly #used = new Map<File, Version>(NAMES.map((name) => [name, 0]));
  readonly #refused = new Map<File, Content>();
  #failures = 0;

  write(name: File, content: Content): void {
    this.#onDisk.set(name, content);
  }

  reload() {
    const { cert, key, ca, ...others } = Object.fromEntries(this.#onDisk);
    const fits = cert === key && [cert, key, ca].every((content) => typeof content === "number");
    const isTlsNew = fits && this.#take({ cert, key, ca });
    let isAccessNew = false;
    for (const [name, content] of Object.entries(others)) {
      const file = name === "tokens" ? "tokens" : "peerToken";
      if (this.#take({ [file]: content })) isAccessNew = true;
      if (typeof content === "number") this.#refused.delete(file);
      else if (this.#refused.get(file) !== content) {
        this.#refused.set(file, content);
        this.#failures += 1;
      }
    }
    return { isTlsNew, isAccessNew };
  }

  failures() {
    return { failures: this.#failures, isFailing: this.#refused.size > 0 };
  }

  inUse() {
    const textOf = (name: File) => FILES[name][this.#used.get(name) ?? 0];
    const material = { cert: textOf("cert"), key: textOf("key"), ca: textOf("ca") };
    const endOf = (name: File) => Date.UTC(2040 + (this.#used.get(name) ?? 0), 0, 1);
    return {
      served: material,
      dialledWith: material,
      ends: { certificateMs: endOf("cert"), authorityMs: Date.UTC(2049, 0, 1) },
      welcome: [operators[this.#used.get("tokens") ?? 0]?.name],
      shown: `Bearer ${peers[this.#used.get("peerToken") ?? 0]?.token}`,
    };
  }

  /** Returns whether any of them is new. */
  #take(files: Partial<Record<File, Content | undefined>>): boolean {
    let isNew = false;
    for (const name of NAMES) {
      const content = files[name];
      if (typeof content !== "number" || this.#used.get(name) === content) continue;
      this.#used.set(name, content);
      isNew = true;
    }
    return isNew;
  }
}

test("after every reload, a node uses the newest valid files", async () => {
  const write = fc.record({
    name: fc.constantFrom(...NAMES),
    content: fc.constantFrom<Content>(...VERSIONS, ...VERSIONS, "nonsense", "missing"),
  });
  /** The files replaced before each reload, often a certificate with its key. */
  const renewal = fc.constantFrom(...VERSIONS).map((content) => [
    { name: "cert" as const, content },
    { name: "key" as const, content },
  ]);
  const reloads = fc.array(fc.oneof(fc.array(write, { maxLength: 3 }), renewal), { maxLength: 8 });
  const property = fc.property(reloads, async (given) => {
    const folder = new Folder();
    const plain = new PlainFiles();
    const node = await load(folder);
    try {
      for (const writes of given) {
        for (const { name, content } of writes) {
          folder.write(name, content);
          plain.write(name, content);
        }
        expect(await node.reloadNow()).toEqual(plain.reload());
        expect(node.inUse()).toEqual(plain.inUse());
        expect(failuresOf(node.access)).toEqual(plain.failures());
      }
    } finally {
      node.close();
      folder.remove();
    }
  });
  await fc.assert(property, propertyRuns(30));
});

test.each([
  { names: ["cert", "key"], usuallyMs: 10_000 },
  { names: ["ca"], usuallyMs: 10_000 },
  { names: ["tokens"], usuallyMs: 1_000 },
  { names: ["peerToken"], usuallyMs: 1_000 },
] as const)("reloads $names automatically within the interval", async ({ names, usuallyMs }) => {
  const folder = new Folder();
  onTestFinished(() => folder.remove());
  for (const [version, reloads, waitMs] of [
    [1, OFTEN, OFTEN.reloadIntervalMs],
    [2, {}, usuallyMs],
  ] as const) {
    const node = await load(folder, reloads);
    onTestFinished(node.close);
    for (const name of names) folder.write(name, version);
    const renewed = await load(folder, reloads);
    onTestFinished(renewed.close);
    expect(node.inUse()).not.toEqual(renewed.inUse());
    await node.clock.advance(waitMs);
    await expect.poll(node.inUse, { interval: 5 }).toEqual(renewed.inUse());
  }
});

test("a reload requested while another one finishes reads the current files", async () => {
  const folder = new Folder();
  onTestFinished(() => folder.remove());
  const node = await load(folder);
  onTestFinished(node.close);
  const second = new Promise<boolean>((resolve) => {
    node.certificates.onRenewed(() => {
      if (node.certificates.current.ca !== FILES.ca[1]) return;
      folder.write("ca", 2);
      resolve(node.certificates.reload());
    });
  });
  folder.write("ca", 1);
  expect(await node.certificates.reload()).toBe(true);
  expect(await second).toBe(true);
  expect(node.certificates.current.ca).toBe(FILES.ca[2]);
});
