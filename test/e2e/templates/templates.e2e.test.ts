// Starts real processes from the commands, variables and probes of the templates in deploy/.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { runInProcess } from "../../cli/recorded-output.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import {
  type Container,
  composeContainers,
  composeServices,
  podContainers,
  withOverride,
} from "./containers.js";
import { LocalContainer } from "./local-container.js";

interface Service {
  /** The folder of each secret that deploy/README.md creates. */
  readonly secrets: Readonly<Record<string, string>>;
  write(at: LocalContainer, value: string): Promise<void>;
  read(at: LocalContainer): Promise<string>;
}

function tlsSecret(name: string, dnsName: string, authority = createAuthority("authority")): string {
  const { cert, key, ca } = authority.issue(name, { dnsName });
  const folder = temporaryFolder();
  for (const [file, text] of Object.entries({ "tls.crt": cert, "tls.key": key, "ca.crt": ca }))
    writeFileSync(join(folder, file), text);
  return folder;
}

async function store(): Promise<Service> {
  const tokens = temporaryFolder();
  const token = join(temporaryFolder(), "admin.token");
  const files = ["--append-to", join(tokens, "tokens.toml"), "--out", token];
  await runInProcess("token", "new", "--name", "me", "--role", "admin", ...files);
  const run = async (at: LocalContainer, ...args: string[]): Promise<string> => {
    const { status, stdout, stderr } = await at.exec(
      "raft-node",
      ...args,
      "--token-file",
      token,
      "--deadline-ms",
      "60000",
    );
    expect(status, stderr).toBe(0);
    return stdout;
  };
  return {
    secrets: {
      "placement-center-tls": tlsSecret("placement-center-node", "*.placement-center-peers.placement.svc"),
      "placement-center-tokens": tokens,
    },
    write: async (at, value) => void (await run(at, "put", "key", value)),
    read: (at) => run(at, "get", "key"),
  };
}

async function seats(): Promise<Service> {
  const request = (at: LocalContainer, path: string, init?: RequestInit) =>
    fetch(at.local(`http://127.0.0.1:3000${path}`), init);
  return {
    secrets: { "seats-tls": tlsSecret("seats", "*.seats-peers.seats.svc") },
    async write(at, name) {
      const init = {
        method: "PUT",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ name }),
      };
      await expect.poll(async () => (await request(at, "/seats/12", init)).status).toBe(200);
    },
    read: async (at) => (await request(at, "/seats")).text(),
  };
}

async function untilReady(containers: readonly LocalContainer[]): Promise<void> {
  for (const container of containers)
    await expect.poll(() => container.isReady(), { interval: 1_000 }).toBe(true);
}

test.each([
  ["deploy/compose.yaml", "deploy/Dockerfile", composeContainers, store],
  ["deploy/kubernetes/statefulset.yaml", "deploy/Dockerfile", podContainers, store],
  ["deploy/seats/compose.yaml", "deploy/seats/Dockerfile", composeContainers, seats],
  ["deploy/seats/statefulset.yaml", "deploy/seats/Dockerfile", podContainers, seats],
])(
  "the nodes of %s form a cluster, and replace a lost volume",
  async (template, dockerfile, containersOf, prepare) => {
    const service = await prepare();
    const all = await LocalContainer.startAll(containersOf(dockerfile, template), service.secrets);
    const [first = expect.fail("there is no container"), second = expect.fail("there is only one")] = all;
    await untilReady(all);
    await service.write(first, "Ada");

    await first.loseVolume();
    first.start();
    await untilReady(all);
    // The other two are a majority only if the new node votes.
    expect(await second.stop()).toMatchObject({ status: 0 });
    await expect.poll(() => service.read(first)).toContain("Ada");
  },
);

const SEATS_IMAGE = "deploy/seats/Dockerfile";

test.each<[string, () => Container[]]>([
  [
    "Compose",
    () =>
      withOverride(
        composeContainers(SEATS_IMAGE, "deploy/seats/compose.yaml"),
        "deploy/seats/compose.tokens.yaml",
      ),
  ],
  [
    "Kubernetes",
    () =>
      podContainers(SEATS_IMAGE, "deploy/seats/statefulset.yaml").map((pod) => ({
        ...pod,
        env: { ...pod.env, TOKENS_FILE: "/etc/seats/tokens/tokens.toml" },
      })),
  ],
])(
  "with tokens, a client of seats on %s can book a seat, but cannot read the table",
  async (platform, containers) => {
    const authority = createAuthority("authority");
    const tokens = temporaryFolder();
    for (const role of ["client", "peer"]) {
      const files = ["--append-to", join(tokens, "tokens.toml"), "--out", join(tokens, `${role}.token`)];
      await runInProcess("token", "new", "--name", role, "--role", role, ...files);
    }
    const all = await LocalContainer.startAll(containers(), {
      "seats-tls": tlsSecret("seats", "*.seats-peers.seats.svc", authority),
      "seats-tokens": tokens,
      "./tokens": tokens,
    });
    await untilReady(all);
    const worker = tlsSecret("worker", "worker.example", authority);
    const files = { ca: "ca.crt", cert: "tls.crt", key: "tls.key" };
    const tls = Object.entries(files).flatMap(([flag, file]) => [`--tls-${flag}`, join(worker, file)]);
    const run = (...args: string[]) =>
      runInProcess(
        ...args,
        ...(platform === "Kubernetes" ? tls : []),
        ...["--endpoints", all.map((node) => node.local("127.0.0.1:7001")).join()],
        ...["--token-file", join(tokens, "client.token"), "--deadline-ms", "60000"],
      );
    expect(await run("call", "book", '{"seat":"12","name":"Ada"}')).toMatchObject({ status: 0 });
    expect((await run("table", "scan", "holders")).notes).toContain("has the role client");
  },
);

test.each(["deploy/compose.yaml", "deploy/seats/compose.yaml"])(
  "%s builds each of its images once",
  (template) => {
    const services = Object.values(composeServices(template));
    const built = services.filter(({ build }) => build !== undefined).map(({ image }) => image);
    expect(built).toEqual([...new Set(services.map(({ image }) => image))]);
  },
);
