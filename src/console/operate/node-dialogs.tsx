// Dialogs for leadership transfer, and for maintenance of the node that served the page.

import { useState } from "preact/hooks";
import type { Member } from "../../gen/service_pb.js";
import { admin } from "../calls.js";
import { type ActionContext, Dialog } from "../parts/dialog.js";
import { download } from "../parts/download.js";
import { bytes, count } from "../parts/format.js";
import { takeBackup } from "./backup.js";

const LONG_MS = 600_000;

export interface NodeDialogProps {
  readonly onDone: (what: string) => void;
  readonly onClose: () => void;
}

export interface TransferDialogProps extends NodeDialogProps {
  readonly members: readonly Member[];
  readonly leaderId: bigint;
}

export function TransferDialog({ members, leaderId, onDone, onClose }: TransferDialogProps) {
  const [to, setTo] = useState("0");
  const transfer = async ({ signal }: ActionContext) => {
    const answer = await admin.transferLeader({ nodeId: BigInt(to) }, { signal });
    onDone(`Node ${answer.leaderId} leads.`);
  };
  return (
    <Dialog title="Transfer leadership" action="Transfer" onConfirm={transfer} onClose={onClose}>
      <p>
        Node {`${leaderId}`} leads. Another voter takes over as soon as it has the whole log; until then,
        writes wait for a moment. It is done when the new leader leads.
      </p>
      <label>
        To{" "}
        <select value={to} onChange={(event) => setTo(event.currentTarget.value)}>
          <option value="0">the voter that is furthest</option>
          {members
            .filter(({ id, learner }) => !learner && id !== leaderId)
            .map(({ id, address }) => (
              <option key={`${id}`} value={`${id}`}>
                node {`${id}`}, {address}
              </option>
            ))}
        </select>
      </label>
    </Dialog>
  );
}

export function BackupDialog({ onDone, onClose }: NodeDialogProps) {
  const save = async ({ signal, report }: ActionContext) => {
    const { name, parts } = await takeBackup(signal, report);
    download(name, parts);
    onDone(`${name} is complete and checked.`);
  };
  return (
    <Dialog title="Download a backup" action="Download" onConfirm={save} onClose={onClose}>
      <p>
        It holds the whole store, with every write that was acknowledged before. This node needs space on its
        disk for a copy, and this browser, too: where there is little, use{" "}
        <code>placement-center snapshot save</code>. <code>placement-center snapshot restore</code> makes a
        new cluster of it.
      </p>
    </Dialog>
  );
}

export function CompactDialog({ onDone, onClose }: NodeDialogProps) {
  const [file, setFile] = useState(false);
  const compact = async ({ signal }: ActionContext) => {
    const { firstIndex, fileBytes, freeBytes } = await admin.compact(
      { file },
      { signal, timeoutMs: LONG_MS },
    );
    onDone(
      `The log begins with entry ${count(firstIndex)}. Its file has ${bytes(fileBytes)}, of which ${bytes(freeBytes)} are free for later entries.`,
    );
  };
  return (
    <Dialog title="Compact the log of this node" action="Compact" onConfirm={compact} onClose={onClose}>
      <p>
        Entries that the state has on disk are removed from the log. Nodes do so by themselves: this is for a
        disk that gets full. Members that lag behind are sent a snapshot.
      </p>
      <label class="check">
        <input type="checkbox" checked={file} onChange={(event) => setFile(event.currentTarget.checked)} />
        Give free pages back to the disk, too, which needs space for a copy
      </label>
    </Dialog>
  );
}
