// Creates the only replica of a group from a backup that an operator uploads. It never replaces a replica that has data.

import type { SnapshotInfo } from "../../../gen/raftnode/admin_pb.js";
import type { RestoreReplicaRequest, RestoreReplicaStart } from "../../../gen/raftnode/host_pb.js";
import { type GroupId, maxOf } from "../../../raft/core/types.js";
import { restoredStateId } from "../../../raft/runtime/bootstrap/bootstrap-id.js";
import { invalid } from "../../../raft/runtime/errors.js";
import { BOOTSTRAP_INDEX, BOOTSTRAP_TERM } from "../../../raft/runtime/membership/membership.js";
import { refused } from "../../../raft/runtime/membership/membership-change.js";
import type { StateMachine } from "../../../raft/runtime/ports/state-machine.js";
import { requireDialable } from "../../../rpc/dialing/address.js";
import { crc32 } from "../../../util/checksum.js";
import { messageOf } from "../../../util/thrown.js";
import { untilAborted } from "../../../util/until-aborted.js";
import { roleOf } from "../../group-zero.js";
import type { HostProcess } from "../../process/host-process.js";
import type { HostedGroups } from "./hosted-groups.js";

type Parts = AsyncIterable<RestoreReplicaRequest>;

/** An upload that is silent for this long is cancelled. */
const MAX_PAUSE_MS = 60_000;
/** Leaves room for the indexes and terms that follow. */
const MAX_POSITION = 1n << 62n;

export class ReplicaRestores {
  readonly #inFlight = new Set<GroupId>();

  constructor(
    private readonly host: HostProcess,
    private readonly groups: Pick<
      HostedGroups<StateMachine>,
      "find" | "open" | "remove" | "reset" | "isOpening"
    >,
  ) {}

  /** @param requireRecipient throws if the request is meant for another process */
  async restore(
    requests: AsyncIterable<RestoreReplicaRequest>,
    requireRecipient: (start: RestoreReplicaStart) => void,
  ): Promise<void> {
    const parts = this.#withDeadlines(requests);
    try {
      const { part } = (await parts.next()).value ?? {};
      if (part?.case !== "start") throw invalid("the first message must be `start`");
      requireRecipient(part.value);
      const { group } = part.value;
      const backup = this.#check(part.value);
      this.#inFlight.add(group);
      await this.#create(part.value, backup, parts).finally(() => this.#inFlight.delete(group));
    } finally {
      await parts.return(undefined);
    }
  }

  #check({ group, address, backup, index, term }: RestoreReplicaStart): SnapshotInfo {
    const { host, groups } = this;
    if (roleOf(group).isPermanent) throw invalid("group 0 can only be restored into a new cluster");
    requireDialable(address, "address", invalid);
    if (
      backup === undefined ||
      backup.index < BOOTSTRAP_INDEX ||
      backup.term < BOOTSTRAP_TERM ||
      term < backup.term ||
      maxOf(index, backup.index) + term > MAX_POSITION
    )
      throw invalid("the backup's index and term, or the new term, are out of range");
    if (groups.isOpening || this.#inFlight.has(group) || groups.find(group)?.state === "opening")
      throw refused(`group ${group} may be opening here: try again`);
    if (host.logs.hasStarted(group)) throw refused(`group ${group} exists here`);
    if (host.logs.space !== "ok") throw refused("the disk is full");
    return backup;
  }

  async #create(
    { group, address, index, term }: RestoreReplicaStart,
    backup: SnapshotInfo,
    parts: Parts,
  ): Promise<void> {
    const { host, groups } = this;
    await groups.reset(group);
    let isConsumed = false;
    async function* body(): AsyncGenerator<Uint8Array> {
      yield* bodyOf(backup, parts);
      isConsumed = true;
    }
    try {
      await groups.open(group, {
        members: [{ id: host.options.id, address }],
        state: body(),
        stateId: restoredStateId(backup),
        jumpTerm: term,
        position: { index: maxOf(index, backup.index), term: backup.term, currentTerm: term },
      });
    } catch (error) {
      // The replica holds nothing but the backup.
      await groups.remove(group);
      throw invalid(`the backup could not be loaded: ${messageOf(error)}`);
    }
    if (!isConsumed) throw refused(`group ${group} was created here meanwhile`);
  }

  async *#withDeadlines<T>(requests: AsyncIterable<T>): AsyncGenerator<T, undefined> {
    const silence = new AbortController();
    const watch = (): (() => void) => this.host.clock.after(MAX_PAUSE_MS, () => silence.abort());
    let cancel = watch();
    try {
      for await (const request of untilAborted(requests, silence.signal)) {
        cancel();
        yield request;
        cancel = watch();
      }
    } finally {
      cancel();
    }
  }
}

async function* bodyOf(backup: SnapshotInfo, parts: Parts): AsyncGenerator<Uint8Array> {
  let checksum = 0;
  let sizeBytes = 0n;
  for await (const { part } of parts) {
    if (part.case !== "data") throw invalid("only `data` may follow `start`");
    checksum = crc32(part.value, checksum);
    sizeBytes += BigInt(part.value.length);
    if (sizeBytes > backup.sizeBytes) break;
    yield part.value;
  }
  if (sizeBytes !== backup.sizeBytes || checksum !== backup.checksum)
    throw invalid("the upload does not have the size and checksum of the backup");
}
