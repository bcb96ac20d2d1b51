// Messages for groups that are not open here. Those that add a new member are passed to the process, which can open the group.

import type { ConnectError } from "@connectrpc/connect";
import type { GroupId, NodeId } from "../../core/types.js";
import { type Message, MessageType } from "../../gen/eraftpb_pb.js";
import { unknownGroup } from "../../rpc/wire/call-error.js";

/** Opens the group, or does not, and never rejects. Until that has ended it is not asked for this group again. */
export type OpenUnknownGroup = (id: GroupId, from: NodeId, message: Message) => void | Promise<void>;

/** At once: ids come from outside, and each group takes up room. */
const MAX_OPENING = 64;

export class UnknownGroups {
  readonly #opening = new Set<GroupId>();

  constructor(private readonly open: OpenUnknownGroup | undefined) {}

  /** What the sender is answered; Raft repeats what it had to say. */
  reject(id: GroupId, messages: readonly Message[], from: NodeId): ConnectError {
    const isNew = !this.#opening.has(id) && this.#opening.size < MAX_OPENING;
    const adding = isNew ? messages.findLast(addsMember) : undefined;
    if (adding !== undefined) void this.#ask(id, from, adding);
    return unknownGroup(id);
  }

  async #ask(id: GroupId, from: NodeId, message: Message): Promise<void> {
    this.#opening.add(id);
    try {
      await this.open?.(id, from, message);
    } finally {
      this.#opening.delete(id);
    }
  }
}

/**
 * Vote requests of candidates, and a leader's heartbeat to a member of which it knows nothing. Anything else is for a member that
 * was here, and must not come back blank.
 */
function addsMember({ msgType, commit }: Message): boolean {
  switch (msgType) {
    case MessageType.MsgRequestVote:
    case MessageType.MsgRequestPreVote:
      return true;
    case MessageType.MsgHeartbeat:
      return commit === 0n;
    default:
      return false;
  }
}
