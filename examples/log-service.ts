// A small replicated log service. Each partition of a topic is its own Raft group, so that all processes share the work.
// `startLogService` runs one process:
//
//   POST /topics/orders?partitions=8      creates a topic
//   POST /topics/orders/records?key=7     appends the body, and returns its partition and offset
//   GET  /topics/orders/3?from=100        reads partition 3 from an offset
//
// With a `consoleAddress` such as 127.0.0.1:8001, the process also serves the console, which shows the groups in a browser.

import { createServer, type IncomingMessage } from "node:http";
import { MemoryStateMachine, type RaftGroup, type RaftHost, startRaftHost } from "raft-node";

type Machine = MemoryStateMachine<Catalog | Partition>;

const CATALOG = 0;
const MAX_PARTITIONS = 100;
const MAX_RECORDS = 1_000;

/** Maps each topic to the groups that hold its partitions. The catalog itself is group 0. */
class Catalog {
  readonly topics = new Map<string, readonly number[]>();
  readonly #onTopic: (groups: readonly number[]) => void;
  #groups = 0;

  /** @param onTopic called for each new topic, and again for existing topics after a restart */
  constructor(onTopic: (groups: readonly number[]) => void) {
    this.#onTopic = onTopic;
  }

  apply(command: Buffer) {
    const { topic, partitions } = JSON.parse(command.toString());
    if (!this.topics.has(topic)) {
      this.#add(
        topic,
        Array.from({ length: partitions }, (_, at) => this.#groups + at + 1),
      );
    }
    return undefined;
  }

  snapshot() {
    return JSON.stringify([...this.topics]);
  }

  restore(snapshot: Buffer) {
    this.topics.clear();
    for (const [topic, groups] of JSON.parse(snapshot.toString())) this.#add(topic, groups);
  }

  #add(topic: string, groups: readonly number[]) {
    this.topics.set(topic, groups);
    this.#groups = Math.max(this.#groups, ...groups);
    this.#onTopic(groups);
  }
}

/** Stores records by offset. A production service would keep them in files and delete old ones. */
class Partition {
  records: string[] = [];

  apply(record: Buffer) {
    return String(this.records.push(record.toString()) - 1);
  }

  snapshot() {
    return JSON.stringify(this.records);
  }

  restore(snapshot: Buffer) {
    this.records = JSON.parse(snapshot.toString());
  }
}

class LogService {
  readonly #host: RaftHost<Machine>;
  readonly #members: ReadonlyMap<number, string>;

  constructor(host: RaftHost<Machine>, members: ReadonlyMap<number, string>) {
    this.#host = host;
    this.#members = members;
  }

  async createTopic(topic: string, partitions: number) {
    await (await this.#open(CATALOG)).write(JSON.stringify({ topic, partitions }));
    return { topic, partitions: (await this.#groupsOf(topic)).length };
  }

  /** Records with the same key keep their order. */
  async append(topic: string, key: string, record: Buffer) {
    const groups = await this.#groupsOf(topic);
    const partition = [...Buffer.from(key)].reduce((hash, byte) => (hash * 31 + byte) % groups.length, 0);
    const { result } = await (await this.#open(groups[partition])).write(record);
    return { partition, offset: Number(result) };
  }

  async read(topic: string, partition: number, from: number) {
    const shard = await this.#open((await this.#groupsOf(topic))[partition]);
    return shard.read(({ state }) =>
      state instanceof Partition ? state.records.slice(from, from + MAX_RECORDS) : [],
    );
  }

  /** Every member makes the same call. The first call creates the group, and the others join it. */
  async #open(group: number | undefined): Promise<RaftGroup<Machine>> {
    if (group === undefined) throw new RangeError("there is no such partition");
    return this.#host.createGroup({ id: group, members: this.#members });
  }

  async #groupsOf(topic: string): Promise<readonly number[]> {
    const catalog = await this.#open(CATALOG);
    const groups = await catalog.read(({ state }) =>
      state instanceof Catalog ? state.topics.get(topic) : undefined,
    );
    if (groups === undefined) throw new RangeError(`there is no topic ${topic}`);
    return groups;
  }
}

export async function startLogService(
  id: number,
  dataDir: string,
  members: ReadonlyMap<number, string>,
  httpPort: number,
  consoleAddress?: string,
) {
  const host = await startRaftHost<Machine>({
    id,
    clusterId: "log-service",
    dataDir,
    listen: members.get(id) ?? "127.0.0.1:0",
    http: consoleAddress,
    group: (group, self) => {
      const createAll = (groups: readonly number[]) => {
        for (const each of groups) {
          self.createGroup({ id: each, members }).catch((error) => console.error(`group ${each}:`, error));
        }
      };
      const isCatalog = group === BigInt(CATALOG);
      return {
        // How long a request waits for an election, or under overload. Clients need a longer timeout.
        callBudget: { defaultDeadlineMs: 20_000 },
        stateMachine: () => new MemoryStateMachine(isCatalog ? new Catalog(createAll) : new Partition()),
      };
    },
  });
  const service = new LogService(host, members);
  await host.createGroup({ id: CATALOG, members });
  const server = createServer((request, response) => {
    serve(service, request).then(
      (payload) => response.end(`${JSON.stringify(payload)}\n`),
      (error) => {
        response.statusCode = error instanceof RangeError ? 400 : 503;
        response.end(`${error.message}\n`);
      },
    );
  });
  await new Promise<void>((resolve) => server.listen(httpPort, "127.0.0.1", resolve));
  return {
    host,
    close: async () => {
      server.close();
      server.closeAllConnections();
      await host.close();
    },
  };
}

async function serve(service: LogService, request: IncomingMessage): Promise<unknown> {
  const { pathname, searchParams } = new URL(request.url ?? "/", "http://service");
  const [, topics, topic = "", part] = pathname.split("/");
  const numberOf = (name: string, value: string | null | undefined, most: number, least = 0) => {
    const number = Number(value);
    if (Number.isInteger(number) && number >= least && number <= most) return number;
    throw new RangeError(`${name} must be an integer from ${least} to ${most}, got ${value}`);
  };
  if (topics !== "topics" || topic === "") throw new RangeError("use /topics/NAME");
  if (request.method !== "POST") {
    const from = numberOf("from", searchParams.get("from") ?? "0", Number.MAX_SAFE_INTEGER);
    return service.read(topic, numberOf("partition", part, MAX_PARTITIONS), from);
  }
  if (part !== "records") {
    return service.createTopic(
      topic,
      numberOf("partitions", searchParams.get("partitions") ?? "1", MAX_PARTITIONS, 1),
    );
  }
  const chunks: Buffer[] = [];
  for await (const chunk of request) chunks.push(chunk);
  return service.append(topic, searchParams.get("key") ?? "", Buffer.concat(chunks));
}
