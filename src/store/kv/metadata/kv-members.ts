// Stores the member data that is not part of Raft's membership: the members' names and client addresses, their alarms, and
// which learners become voters by themselves. The records are replicated, so they remain available while a member is down.

import { create } from "@bufbuild/protobuf";
import { type KvMember, KvMemberSchema, type MemberCommand } from "../../../gen/records/store_pb.js";
import type { NodeId } from "../../../raft/core/types.js";

/** The size limit of a name or an address, and the limit of records. All of them are saved with every flush of the store. */
const MAX_TEXT_BYTES = 512;
const MAX_RECORDS = 256;

export class KvMembers {
  #records: readonly KvMember[] = [];

  /** All records, in the order of their last change. */
  get records(): readonly KvMember[] {
    return this.#records;
  }

  get(id: NodeId): KvMember | undefined {
    return this.#records.find((member) => member.id === id);
  }

  load(records: readonly KvMember[]): void {
    this.#records = records;
  }

  /** Applies a change. Returns the error message if it is rejected. */
  apply({ id, change }: MemberCommand): string | undefined {
    const others = this.#records.filter((member) => member.id !== id);
    if (change.case === "forget") {
      this.#records = others;
      return undefined;
    }
    if (others.length >= MAX_RECORDS) return `the store records at most ${MAX_RECORDS} members`;
    const member = { ...(this.get(id) ?? create(KvMemberSchema, { id })) };
    if (change.case === "promote") member.promote = change.value;
    if (change.case === "spaceShort") member.isSpaceShort = change.value;
    if (change.case === "publish") {
      const { name, clientAddress } = change.value;
      if ([name, clientAddress].some((text) => Buffer.byteLength(text) > MAX_TEXT_BYTES))
        return `the name and the address of a member have at most ${MAX_TEXT_BYTES} bytes each`;
      member.profile = change.value;
    }
    this.#records = [...others, member];
    return undefined;
  }
}
