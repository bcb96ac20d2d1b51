// Messages for groups that are not open here. Those that add a new member are passed to the process, which can open the group.

import type { ConnectError } from "@connectrpc/connect";
import { type Message, MessageType } from "../../../gen/eraftpb_pb.js";
import type { GroupId, NodeId } from "../../core/types.js";
import { unknownGroup } from "../group-routing.js";

/** Opens the group if appropriate, and never rejects. It is not called again for the same group until it has finished. */
export type OpenUnknownGroup = (id: GroupId, from: NodeId, message: Message) => void | Promise<void>;

/** Maximum number of groups being opened at once. The ids are untrusted input, and each group uses resources. */
const MAX_OPENING = 64;

export class UnknownGroups {
  readonly #opening = new Set<GroupId>();

  constructor(private readonly open: OpenUnknownGroup | undefined) {}

  /** Returns the error for the sender. Raft resends the messages later. */
  reject(id: GroupId, messages: readonly Message[], from: NodeId): ConnectError {
    const isNew = !this.#opening.has(id) && this.#opening.size < MAX_OPENING;
    const adding = isNew ? messages.findLast(addsMember) : undefined;
    if (adding !== undefined) void this.#openGroup(id, from, adding);
    return unknownGroup(id);
  }

  async #openGroup(id: GroupId, from: NodeId, message: Message): Promise<void> {
    this.#opening.add(id);
    try {
      await this.open?.(id, from, message);
    } finally {
      this.#opening.delete(id);
    }
  }
}

/**
 * Whether the message can add a new member: a vote request, or a leader's heartbeat to a member with no known progress. Any other
 * message is for a member that once existed here, and must not come back empty.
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
