// The Operate page, for administering a cluster. Each action first explains its effect and its requirements.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type { Member } from "../../../gen/raftnode/metrics_pb.js";
import { admin, messageOfWrite } from "../calls.js";
import { type ClusterState, leaderOf, membersOf } from "../cluster/reports.js";
import { withMembers } from "../parts/format.js";
import { useLoaded } from "../parts/use-loaded.js";
import { AddDialog, PromoteDialog, RemoveDialog, ReplaceDialog } from "./member-dialogs.js";
import { BackupDialog, CompactDialog, TransferDialog } from "./node-dialogs.js";

type DialogState =
  | { readonly kind: "add" | "backup" | "compact" }
  /** Remembers the leader from when the dialog opened, because there is no leader during the transfer. */
  | { readonly kind: "transfer"; readonly leaderId: bigint; readonly term: bigint }
  | { readonly kind: "promote" | "remove" | "replace"; readonly member: Member };

/** The result of the latest action. */
interface Done {
  readonly text: string;
  /** Set after a transfer: the new leader, and the term of the leader before it. */
  readonly transfer?: { readonly to: bigint; readonly fromTerm: bigint };
}

export function OperatePage({ cluster: { response, problem, isDown } }: { readonly cluster: ClusterState }) {
  const [dialog, setDialog] = useState<DialogState>();
  const [done, setDone] = useState<Done>();
  const notice = useRef<HTMLParagraphElement>(null);
  useEffect(() => {
    // On a phone, the notice is above the button that was just pressed and may be off screen.
    if (done !== undefined) notice.current?.scrollIntoView({ block: "nearest" });
  }, [done]);
  const isSilent = (id: bigint): boolean =>
    (isDown && id === response?.id) ||
    response?.nodes.some((node) => node.id === id && node.metrics === undefined) === true;
  const leader = response && problem === undefined ? leaderOf(response) : undefined;
  useEffect(() => {
    if (done?.transfer === undefined) return;
    const { to, fromTerm } = done.transfer;
    // The former leader may still be reported for a moment.
    const hasSuccessor = leader !== undefined && leader.id !== to && leader.term > fromTerm;
    if (isSilent(to) || hasSuccessor) setDone(undefined);
  });
  // The error is already shown above every page.
  if (response === undefined)
    return problem === undefined ? <p class="loading">Querying the nodes …</p> : null;
  const members = membersOf(response);
  const isStale = problem !== undefined;
  const leaderId = leader?.id;
  const noLeader = isStale ? "The leader is unknown." : "There is no leader.";
  const openDialog = (next: DialogState) => () => {
    setDone(undefined);
    setDialog(next);
  };
  const shown = (text: string): string => withMembers(text, members);
  const common = {
    onDone: (text: string) => setDone({ text: shown(text) }),
    onClose: () => setDialog(undefined),
  };
  return (
    <div class="stack">
      <p ref={notice} class={done === undefined ? "visually-hidden" : "notice good done"} role="status">
        {done?.text}
      </p>
      <section class="panel section">
        <header>
          <h2>Members</h2>
          <button type="button" onClick={openDialog({ kind: "add" })}>
            Add a node
          </button>
        </header>
        <table class="cards">
          <tbody>
            {members.map((member) => (
              <MemberRow
                key={`${member.id}`}
                member={member}
                isLeader={member.id === leaderId}
                isSilent={isSilent(member.id)}
                openDialog={openDialog}
              />
            ))}
          </tbody>
        </table>
      </section>
      <section class="panel section">
        <h2>Cluster</h2>
        <Task name="Leadership" says={leaderId === undefined ? noLeader : shown(`Node ${leaderId} leads.`)}>
          <button
            type="button"
            disabled={leaderId === undefined}
            onClick={openDialog({ kind: "transfer", leaderId: leaderId ?? 0n, term: leader?.term ?? 0n })}
          >
            Transfer
          </button>
        </Task>
        <Task name="Backup" says="Save the whole state in one file.">
          <button type="button" onClick={openDialog({ kind: "backup" })}>
            Download
          </button>
        </Task>
      </section>
      <section class="panel section">
        <h2>
          {shown(`Node ${response.id}`)}
          <span class="hint"> this page</span>
        </h2>
        <Task name="Log" says="Remove entries that the state has on disk, to free space.">
          <button type="button" onClick={openDialog({ kind: "compact" })}>
            Compact
          </button>
        </Task>
        <Task name="Log level" says="Set this node's log level until it is restarted.">
          <LogLevel onDone={common.onDone} />
        </Task>
      </section>
      {dialog?.kind === "transfer" && (
        <TransferDialog
          members={members}
          leaderId={dialog.leaderId}
          isSilent={isSilent}
          onClose={common.onClose}
          onTransferred={(to) =>
            setDone({
              text: shown(`Leadership was transferred to node ${to}.`),
              transfer: { to, fromTerm: dialog.term },
            })
          }
        />
      )}
      {dialog?.kind === "add" && <AddDialog {...common} />}
      {dialog?.kind === "backup" && <BackupDialog {...common} />}
      {dialog?.kind === "compact" && <CompactDialog {...common} />}
      {dialog?.kind === "promote" && <PromoteDialog member={dialog.member} {...common} />}
      {dialog?.kind === "remove" && <RemoveDialog member={dialog.member} {...common} />}
      {dialog?.kind === "replace" && <ReplaceDialog member={dialog.member} {...common} />}
    </div>
  );
}

interface MemberRowProps {
  readonly member: Member;
  readonly isLeader: boolean;
  /** True if the member does not respond. */
  readonly isSilent: boolean;
  readonly openDialog: (dialog: DialogState) => () => void;
}

function MemberRow({ member, isLeader, isSilent, openDialog }: MemberRowProps) {
  const { id, address, learner } = member;
  return (
    <tr>
      <th scope="row">
        <span class="node-name">Node {`${id}`}</span>
        <span class="address mono">{address}</span>
      </th>
      <td class="whole" data-name="Role">
        <span>
          <span class={isLeader ? "badge accent" : "badge"}>
            {isLeader ? "leader" : learner ? "learner" : "voter"}
          </span>{" "}
          {isSilent && <span class="badge bad">no response</span>}
        </span>
      </td>
      <td class="number wide">
        {learner && (
          <button type="button" class="quiet" onClick={openDialog({ kind: "promote", member })}>
            Promote
          </button>
        )}
        <button type="button" class="quiet" onClick={openDialog({ kind: "replace", member })}>
          Replace
        </button>
        <button type="button" class="quiet" onClick={openDialog({ kind: "remove", member })}>
          Remove
        </button>
      </td>
    </tr>
  );
}

interface TaskProps {
  readonly name: string;
  readonly says: string;
  readonly children: ComponentChildren;
}

function Task({ name, says, children }: TaskProps) {
  return (
    <div class="task">
      <div>
        <h3>{name}</h3>
        <p class="muted">{says}</p>
      </div>
      {children}
    </div>
  );
}

/** Shows and changes the log level of the node that served the page. */
function LogLevel({ onDone }: { readonly onDone: (message: string) => void }) {
  const [version, setVersion] = useState(0);
  const [problem, setProblem] = useState<string>();
  const known = useLoaded((signal) => admin.logLevel({}, { signal }), [version]);
  if (known.kind === "failed") return <span class="muted">{known.why}</span>;
  const change = async (level: string) => {
    setProblem(undefined);
    try {
      await admin.logLevel({ level });
      onDone(
        `This node logs ${level === "configured" ? "at its configured level" : `at level ${level}`}, within a second.`,
      );
    } catch (error) {
      setProblem(messageOfWrite(error));
    }
    setVersion(version + 1);
  };
  const { level, levels } = known.value ?? { level: "", levels: [] };
  return (
    <>
      {problem !== undefined && <span class="bad-text">{problem}</span>}
      <select
        aria-label="Log level"
        value={level}
        onChange={(event) => void change(event.currentTarget.value)}
      >
        {levels.map((each) => (
          <option key={each}>{each}</option>
        ))}
      </select>
    </>
  );
}
