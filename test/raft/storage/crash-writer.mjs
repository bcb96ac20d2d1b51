// Writes to the logs of some groups until it is killed: `node crash-writer.mjs FOLDER SEED [OPERATIONS [GROUPS]]`. The seed
// determines every operation, so a later process can compute what the folder must hold. It first verifies the folder byte for
// byte and prints "opened N GROUP", then prints "acked N GROUP" for each acknowledged operation. With several groups, short-lived
// guest groups are also created and removed. `node crash-writer.mjs check SEED` only verifies: each line of input names a folder
// with one group.

import { writeSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { isDeepStrictEqual } from "node:util";
import { newConfState, newHardState, newNormalEntry, newSnapshot } from "../../../dist/raft/core/messages.js";
import { GroupLogs } from "../../../dist/raft/storage/group-logs.js";
import { SnapshotFiles } from "../../../dist/raft/storage/snapshots/snapshot-files.js";

const MAX_OUTSTANDING = 20;
/** The log's file is compacted concurrently with the operations, which must have no visible effect. */
const OPERATIONS_PER_COMPACTION = 50;
const FIRST_GUEST = 100n;

/** Returns a separate random generator for each operation, so that any operation can be replayed. */
function chance(seed, operation) {
  let state = (Math.imul(seed, 0x9e3779b1) ^ Math.imul(operation + 1, 0x85ebca6b)) >>> 0;
  return (bound) => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) % bound;
  };
}

function blank() {
  return { first: 1, boundaryTerm: 0, entries: [], term: 1, commit: 0, membership: 0 };
}

const lastOf = (model) => model.first + model.entries.length - 1;

/** Chooses operation `number` for a log in this state: append, compact, membership, snapshot or commit. */
function operationAt(seed, number, model) {
  const random = chance(seed, number);
  const last = lastOf(model);
  const kind = random(100);
  if (kind < 8 && last > model.commit) {
    return {
      kind: "append",
      from: model.commit + 1 + random(last - model.commit),
      count: 1 + random(8),
      term: model.term + 1,
    };
  }
  if (kind < 20 && last > model.commit)
    return { kind: "commit", to: model.commit + 1 + random(last - model.commit) };
  if (kind < 28 && model.commit >= model.first) {
    return { kind: "compact", to: model.first + random(model.commit - model.first + 1) };
  }
  if (kind < 31) return { kind: "membership" };
  if (kind < 33) return { kind: "snapshot", at: last + random(30) + 1, term: model.term };
  return { kind: "append", from: last + 1, count: 1 + random(12), term: model.term };
}

function entryBytes(seed, number, index) {
  const random = chance(seed ^ index, number);
  return new Uint8Array(random(20) === 0 ? random(9000) : random(400)).fill(random(256));
}

/** Returns the state after the operation, without modifying `model`. */
function after(model, seed, number, operation) {
  const next = { ...model, entries: [...model.entries] };
  switch (operation.kind) {
    case "append":
      next.entries.length = operation.from - model.first;
      for (let index = operation.from; index < operation.from + operation.count; index += 1) {
        next.entries.push({ index, term: operation.term, data: entryBytes(seed, number, index) });
      }
      next.term = operation.term;
      return next;
    case "commit":
      next.commit = operation.to;
      return next;
    case "compact":
      next.boundaryTerm = model.entries[operation.to - model.first].term;
      next.entries = model.entries.slice(operation.to - model.first + 1);
      next.first = operation.to + 1;
      return next;
    case "membership":
      next.membership = number;
      return next;
    case "snapshot":
      return {
        ...next,
        first: operation.at + 1,
        boundaryTerm: operation.term,
        entries: [],
        commit: operation.at,
        membership: number,
      };
    default:
      throw new Error(`unknown operation ${operation.kind}`);
  }
}

/** The operation's number is stored in the hard state's vote, and added to its term, because a term has only one vote. */
const hardStateOf = (model, number) =>
  newHardState(BigInt(model.term + number), BigInt(number), BigInt(model.commit));

const membershipOf = (number) => ({
  $typeName: "raftnode.records.v1.MembershipRecord",
  confState: newConfState({ voters: [BigInt(number)] }),
  index: BigInt(number),
  addresses: [],
});

/** Issues the operation. Returns a promise that resolves when it is durable, or undefined if durability is not promised. */
function issue(log, number, operation, model) {
  const write = { snapshot: undefined, entries: [], hardState: hardStateOf(model, number), mustSync: true };
  switch (operation.kind) {
    case "append":
      write.entries = model.entries
        .slice(operation.from - model.first)
        .map(({ index, term, data }) => newNormalEntry(BigInt(term), BigInt(index), data));
      return log.append(write);
    case "commit":
      log.append({ ...write, mustSync: false });
      return undefined;
    case "compact":
      return Promise.all([log.compact(BigInt(operation.to)), log.append(write)]);
    case "membership":
      return Promise.all([log.saveMembership(membershipOf(number)), log.append(write)]);
    case "snapshot":
      write.snapshot = newSnapshot(
        BigInt(operation.at),
        BigInt(operation.term),
        newConfState({ voters: [BigInt(number)] }),
      );
      return log.append(write);
    default:
      throw new Error(`unknown operation ${operation.kind}`);
  }
}

function found(log) {
  const { storage } = log;
  const first = Number(storage.firstIndex());
  const entries = storage.entries(storage.firstIndex(), storage.lastIndex() + 1n, Number.POSITIVE_INFINITY, {
    canAsync: false,
    purpose: "other",
  });
  const { hardState } = storage.initialState();
  return {
    first,
    boundaryTerm: Number(storage.term(BigInt(first - 1))),
    entries: entries.map(({ index, term, data }) => ({ index: Number(index), term: Number(term), data })),
    term: Number(hardState.term - hardState.vote),
    commit: Number(hardState.commit),
    membership: Number(log.membership.confState?.voters[0] ?? 0n),
  };
}

const print = (line) => writeSync(1, `${line}\n`);

async function open(dir) {
  const snapshots = await SnapshotFiles.open(join(dir, "snapshots"));
  return { snapshots, logs: await GroupLogs.open({ dir, clusterId: "crash", nodeId: 1n }) };
}

/** Returns the expected state after the operation whose number the log holds. Throws if the log differs. */
function check(log, seed) {
  const number = Number(log.storage.initialState().hardState.vote);
  let model = blank();
  for (let at = 1; at <= number; at += 1) model = after(model, seed, at, operationAt(seed, at, model));
  // Compactions and memberships are written just before the hard state that carries their number.
  const expected = [model];
  const upcoming = operationAt(seed, number + 1, model);
  if (upcoming.kind === "compact" || upcoming.kind === "membership") {
    expected.push(after(model, seed, number + 1, upcoming));
  }
  const actual = found(log);
  // A log without a hard state has no term yet, but the model starts at term 1.
  if (number === 0) actual.term = model.term;
  if (expected.some((state) => isDeepStrictEqual(actual, state))) return { number, model };
  const brief = ({ entries, ...rest }) => ({ ...rest, entries: entries.length });
  throw new Error(
    `unexpected state after operation ${number}: ${JSON.stringify([brief(actual), ...expected.map(brief)])}`,
  );
}

async function write(dir, seed, operations, groups) {
  const { logs, snapshots } = await open(dir);
  let compacting = false;
  const compactNow = () => {
    if (compacting) return;
    compacting = true;
    logs.compactFile().then(() => {
      compacting = false;
    });
  };
  const opened = [];
  for (let group = 0; group < groups; group += 1) {
    const log = await logs.openGroup(BigInt(group), { snapshots });
    opened.push({ group, log, ...check(log, seed + group) });
  }
  const guests = groups > 1 ? checkGuests(logs) : undefined;
  for (const { number, group } of opened) print(`opened ${number} ${group}`);
  if (guests !== undefined) print(`opened ${guests} guests`);
  const writing = opened.map((each) =>
    writeGroup({ ...each, seed: seed + each.group, operations, compactNow }),
  );
  if (guests !== undefined) writing.push(receiveGuests(logs, snapshots, guests, operations));
  await Promise.all(writing);
  await logs.close();
}

async function writeGroup({ group, log, number: before, model: found, seed, operations, compactNow }) {
  let number = before;
  let model = found;
  let outstanding = 0;
  let wake = () => {};
  for (const end = number + operations; number < end;) {
    number += 1;
    const operation = operationAt(seed, number, model);
    model = after(model, seed, number, operation);
    const written = issue(log, number, operation, model);
    if (number % OPERATIONS_PER_COMPACTION === 0) compactNow();
    if (written === undefined) continue;
    outstanding += 1;
    const acked = number;
    written.then(() => {
      outstanding -= 1;
      print(`acked ${acked} ${group}`);
      wake();
    });
    if (outstanding >= MAX_OUTSTANDING) {
      await new Promise((resolve) => {
        wake = resolve;
      });
    }
  }
}

/** Creates guest groups one after another. Each takes two steps: writing one entry, and being removed. */
async function receiveGuests(logs, snapshots, before, operations) {
  for (let step = before + 1; step <= before + operations; step += 1) {
    const guest = FIRST_GUEST + BigInt(Math.ceil(step / 2));
    if (step % 2 === 0) await logs.removeGroup(guest);
    else {
      const log = await logs.openGroup(guest, { snapshots });
      const entries = [newNormalEntry(1n, 1n, new Uint8Array(300))];
      await log.append({ snapshot: undefined, entries, hardState: newHardState(1n, 0n, 0n), mustSync: true });
    }
    print(`acked ${step} guests`);
  }
}

/** Returns the number of completed guest steps. Throws unless every guest but the last is permanently removed. */
function checkGuests(logs) {
  const here = logs.groupIds.filter((group) => group > FIRST_GUEST);
  let gone = 0;
  while (logs.isRemoved(FIRST_GUEST + BigInt(gone + 1))) gone += 1;
  if (here.length === 0) return gone * 2;
  if (here.length === 1 && here[0] === FIRST_GUEST + BigInt(gone + 1)) return gone * 2 + 1;
  throw new Error(`${gone} guests were removed, but ${here} remain`);
}

/** Opens the folder named by each line of input, and prints the result. */
async function checkFolders(seed) {
  for await (const dir of createInterface({ input: process.stdin })) {
    try {
      const { logs, snapshots } = await open(dir);
      const { number } = check(await logs.openGroup(0n, { snapshots }), seed);
      await logs.close();
      print(`opened ${number}`);
    } catch (error) {
      print(`refused: ${error.message}`);
    }
  }
}

const [, , target, seedText, operationsText, groupsText] = process.argv;
if (target === "check") await checkFolders(Number(seedText));
else {
  const operations = Number(operationsText ?? Number.POSITIVE_INFINITY);
  await write(target, Number(seedText), operations, Number(groupsText ?? 1));
}
