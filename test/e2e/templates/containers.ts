// Reads from a Dockerfile and a Compose file or StatefulSet what a container runtime would start.

import { parseAllDocuments } from "yaml";
import { z } from "zod";
import { readText } from "../../support/source-files.js";

export interface Container {
  /** The name under which the other containers reach it. */
  readonly host: string;
  readonly command: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** The path of its persistent volume. */
  readonly volume: string;
  /** The name of the secret at each path. */
  readonly secrets: Readonly<Record<string, string>>;
  /** The commands or URLs that must succeed before it counts as ready. */
  readonly probes: readonly (readonly string[] | string)[];
}

const Words = z.array(z.string());

function readImage(dockerfile: string) {
  const stage =
    readText(dockerfile)
      .replaceAll("\\\n", "")
      .split(/^FROM /m)
      .at(-1) ?? "";
  const line = (instruction: string): string =>
    new RegExp(`^${instruction} (.*)$`, "m").exec(stage)?.[1] ?? "";
  const words = (instruction: string): string[] => Words.parse(JSON.parse(line(instruction) || "[]"));
  const variables = [...line("ENV").matchAll(/(\w+)=(\S+)/g)].map(
    ([, name = "", value = ""]) => [name, value] as const,
  );
  return {
    entrypoint: words("ENTRYPOINT"),
    args: words("CMD"),
    env: Object.fromEntries(variables),
    healthcheck: words("HEALTHCHECK .* CMD"),
  };
}

function documentsOf(path: string): unknown[] {
  return parseAllDocuments(readText(path), { merge: true }).map((document) => document.toJS());
}

const ComposeFile = z.object({
  services: z.record(
    z.string(),
    z.object({
      image: z.string(),
      build: z.unknown().optional(),
      environment: z.record(z.string(), z.string()),
      volumes: Words,
      healthcheck: z.object({ test: Words }).optional(),
    }),
  ),
});

export function composeServices(path: string) {
  return ComposeFile.parse(documentsOf(path)[0]).services;
}

export function composeContainers(dockerfile: string, path: string): Container[] {
  const image = readImage(dockerfile);
  return Object.entries(composeServices(path)).map(([host, { environment, volumes, healthcheck }]) => ({
    host,
    command: [...image.entrypoint, ...image.args],
    env: { ...image.env, ...environment },
    volume: volumes[0]?.split(":")[1] ?? "",
    secrets: {},
    probes: [healthcheck?.test.slice(1) ?? image.healthcheck],
  }));
}

const ComposeOverride = z.object({
  services: z.record(z.string(), z.object({ environment: z.record(z.string(), z.string()), volumes: Words })),
});

/** Adds the variables of a second Compose file. The folders that it mounts count as secrets. */
export function withOverride(containers: readonly Container[], path: string): Container[] {
  const { services } = ComposeOverride.parse(documentsOf(path)[0]);
  return containers.map((container) => {
    const { environment = {}, volumes = [] } = services[container.host] ?? {};
    const mounts = volumes.map((volume) => volume.split(":")).map(([source, target]) => [target, source]);
    return { ...container, env: { ...container.env, ...environment }, secrets: Object.fromEntries(mounts) };
  });
}

const Probe = z.object({
  httpGet: z.object({ path: z.string(), port: z.string(), scheme: z.string().default("HTTP") }),
});

const PodContainer = z.object({
  args: Words.optional(),
  env: z.array(
    z.union([
      z.object({ name: z.string(), value: z.string() }),
      z.object({
        name: z.string(),
        valueFrom: z.object({ fieldRef: z.object({ fieldPath: z.literal("metadata.name") }) }),
      }),
    ]),
  ),
  ports: z.array(z.object({ name: z.string(), containerPort: z.number() })),
  startupProbe: Probe,
  livenessProbe: Probe,
  readinessProbe: Probe,
  volumeMounts: z.array(z.object({ name: z.string(), mountPath: z.string() })),
});

const Metadata = z.object({ name: z.string(), namespace: z.string() });

/** A new cluster forms only if all pods start before any is ready. */
const StatefulSet = z.object({
  metadata: Metadata,
  spec: z.object({
    serviceName: z.string(),
    replicas: z.number(),
    podManagementPolicy: z.literal("Parallel"),
    template: z.object({
      spec: z.object({
        containers: z.tuple([PodContainer]),
        volumes: z.array(
          z.object({ name: z.string(), secret: z.object({ secretName: z.string() }).optional() }),
        ),
      }),
    }),
    volumeClaimTemplates: z.tuple([z.object({ metadata: z.object({ name: z.string() }) })]),
  }),
});

/** Only such a service gives names to pods that are not ready. */
const PeerService = z.object({
  metadata: Metadata,
  spec: z.object({ clusterIP: z.literal("None"), publishNotReadyAddresses: z.literal(true) }),
});

export function podContainers(dockerfile: string, path: string): Container[] {
  const image = readImage(dockerfile);
  const documents = documentsOf(path);
  const { metadata, spec } = StatefulSet.parse(documents.at(-1));
  const services = documents.flatMap((document) => PeerService.safeParse(document).data?.metadata ?? []);
  const service = Metadata.parse(services.find(({ name }) => name === spec.serviceName));
  const {
    containers: [container],
    volumes,
  } = spec.template.spec;
  const pathOf = (volume: string): string =>
    container.volumeMounts.find(({ name }) => name === volume)?.mountPath ?? "";
  const urlOf = ({ httpGet: { scheme, port, path } }: z.infer<typeof Probe>): string =>
    `${scheme.toLowerCase()}://127.0.0.1:${container.ports.find(({ name }) => name === port)?.containerPort}${path}`;
  return Array.from({ length: spec.replicas }, (_, ordinal) => {
    const pod = `${metadata.name}-${ordinal}`;
    const env: Record<string, string> = {};
    const expand = (text: string): string =>
      text.replaceAll(/\$\((\w+)\)/g, (all, name: string) => env[name] ?? all);
    for (const variable of container.env)
      env[variable.name] = "value" in variable ? expand(variable.value) : pod;
    return {
      host: `${pod}.${service.name}.${service.namespace}.svc`,
      command: [...image.entrypoint, ...(container.args?.map(expand) ?? image.args)],
      env: { ...image.env, ...env },
      volume: pathOf(spec.volumeClaimTemplates[0].metadata.name),
      secrets: Object.fromEntries(
        volumes.flatMap(({ name, secret }) => (secret ? [[pathOf(name), secret.secretName]] : [])),
      ),
      probes: [container.startupProbe, container.livenessProbe, container.readinessProbe].map(urlOf),
    };
  });
}
