// A transport on the simulated network that encodes some messages late, and closes slowly. It asserts the promises of `PeerTransport`.

import { toBinary } from "@bufbuild/protobuf";
import { type Message, MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import type { SnapshotStore } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import type { PeerInbox, PeerTransport } from "../../../../src/raft/runtime/ports/transport.js";
import type { Run } from "./run.js";

export function awkwardTransport(run: Run, inbox: PeerInbox, snapshots: SnapshotStore): PeerTransport {
  const { process, clock, world } = run;
  const open = run.hold("the transport");
  const wire = world.wiring.connect({
    inbox,
    process,
    snapshots,
    clock,
    logger: SILENT,
    identityHeader: () => "",
    verifyPeer: () => undefined,
    onUse: () => {},
  });
  const sendLater = async (message: Message): Promise<void> => {
    const before = toBinary(MessageSchema, message);
    await run.pause();
    run.require(
      Buffer.compare(before, toBinary(MessageSchema, message)) === 0,
      "a message does not change after send",
    );
    wire.send([message]);
  };
  return {
    isDown: (id) => wire.isDown?.(id) === true,
    send: (messages) => {
      run.require(open.isHeld(), "the transport is not called after close", "send");
      for (const message of messages) {
        run.require(message.to !== inbox.id, "a node sends no message to itself");
        if (run.random.chance(0.03)) void sendLater(message);
        else wire.send([message]);
      }
    },
    setMembers: (addresses) => {
      run.called("transport", `setMembers ${[...addresses.keys()]}`);
      wire.setMembers(addresses);
    },
    close: async () => {
      open.release();
      await run.close("transport").finally(() => wire.close());
    },
  };
}
