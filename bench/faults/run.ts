// The course of every case: start the load, inject the fault, repair it, wait for the recovery, and check the data on every node.

import { z } from "zod";
import { PlacementClient } from "../../src/store/client/client.js";
import { connectToDatabase } from "../../test/programs/jepsen/callers.js";
import type { Member } from "../../test/programs/jepsen/member.js";
import { backAfter, type Figures, longest, nowSeconds } from "./figures.js";
import { Load } from "./load.js";
import { PATIENT, sleepSeconds, waitFor } from "./waiting.js";

/** The load runs this long before the fault, and after the recovery. */
const CALM_SECONDS = 2;
const QUERY_MS = 15_000;

/** The place where a case runs, with its fault. */
export interface Bed {
  /** Whether the case's process needs a network namespace of its own. */
  readonly isolated: boolean;
  /** Says why this machine cannot run the case, if it cannot. */
  obstacle(): string | undefined;
  run(dir: string): Promise<Figures>;
}

export interface Roles {
  readonly leader: Member;
  readonly followers: readonly [Member, Member];
}

/** Injects a fault, and resolves when it has been repaired. It may return further figures. */
export type Disturb = (load: Load) => Promise<Figures | undefined>;

const STATE = z.object({ revision: z.number(), entries: z.array(z.tuple([z.string(), z.string()])) });

/** Waits until every node serves. */
export async function findRoles(members: readonly Member[]): Promise<Roles> {
  for (const member of members) await stateOf(member);
  return await waitFor("a leader", async () => {
    const { id } = await leaderOf(members);
    const leader = members.find((member) => BigInt(member.id) === id);
    const [first, second] = members.filter((member) => member !== leader);
    return leader && first && second && { leader, followers: [first, second] as const };
  });
}

/** Runs a query on this very node, through the HTTP port of database-node.mjs. */
export async function queryOn(
  member: Member,
  name: string,
  input?: string,
  options?: object,
): Promise<unknown> {
  const response = await fetch(`${member.httpUrl}/${name}`, {
    method: "POST",
    body: JSON.stringify({ input, options }),
    signal: AbortSignal.timeout(QUERY_MS),
  });
  const body = z.record(z.string(), z.unknown()).parse(await response.json());
  if (!("result" in body)) throw new Error(`node ${member.id} responded with ${JSON.stringify(body)}`);
  return body["result"];
}

export async function observe(
  members: readonly Member[],
  endpoints: readonly string[],
  disturb: Disturb,
): Promise<Figures> {
  const load = new Load(connectToDatabase(endpoints));
  await load.start();
  await sleepSeconds(CALM_SECONDS);
  const firstTerm = await termOf(members);

  const began = nowSeconds();
  const further = await disturb(load);
  const repaired = nowSeconds();
  await load.recovered();
  await sleepSeconds(CALM_SECONDS);

  const deliveries = await load.finish(began);
  for (const member of members) await checkData(member, [...load.acknowledged.keys()]);
  const counted = load.calls.filter(({ ended }) => ended >= began);
  const calls = counted.filter(({ kind }) => kind !== "serializable read");
  const serializable = counted.filter(({ kind }) => kind === "serializable read");
  // The repair is a second event, which may delay calls again. The times of the fault leave those out.
  const duringFault = <T extends { began: number }>(spans: T[]): T[] =>
    spans.filter((span) => span.began < repaired);
  return {
    "calls-back": backAfter(began, duringFault(calls)),
    "streams-back": backAfter(began, duringFault(deliveries)),
    "longest-call": longest(calls),
    "longest-delivery": longest(deliveries),
    "calls-back-after-repair": backAfter(repaired, calls),
    "streams-back-after-repair": backAfter(repaired, deliveries),
    "failed-calls": calls.filter(({ hasFailed }) => hasFailed).length,
    ...(serializable.length > 0 && {
      "failed-serializable-reads": serializable.filter(({ hasFailed }) => hasFailed).length,
    }),
    elections: (await termOf(members)) - firstTerm,
    acknowledged: load.acknowledged.size,
    ...further,
  };
}

/** Each write has its own key and adds one revision, so a further revision is a write that was applied twice. */
async function checkData(member: Member, acknowledged: readonly string[]): Promise<void> {
  const { revision, entries } = await stateOf(member);
  const rows = new Map(entries);
  const lost = acknowledged.filter((key) => !rows.has(key));
  if (lost.length > 0) throw new Error(`node ${member.id} has lost acknowledged writes: ${lost.join(", ")}`);
  if (revision !== rows.size)
    throw new Error(`node ${member.id} has applied ${revision} writes for ${rows.size} rows`);
  if (member.unforeseenEnds > 0) throw new Error(`node ${member.id} has exited by itself`);
}

function stateOf(member: Member): Promise<z.infer<typeof STATE>> {
  return waitFor(`the state of node ${member.id}`, async () => STATE.parse(await queryOn(member, "state")));
}

async function termOf(members: readonly Member[]): Promise<number> {
  return Number((await leaderOf(members)).term);
}

async function leaderOf(members: readonly Member[]): ReturnType<PlacementClient["leader"]> {
  const endpoints = members.map(({ host, listenPort }) => `${host}:${listenPort}`);
  await using client = new PlacementClient({ endpoints, ...PATIENT });
  return await client.leader();
}
