// Known or likely bugs, each as a source patch. The simulator must find all of them. `npm run simulate -- --mutants` reintroduces
// them one by one. Only that command locates the code, and it matches by structure (scripts/code-patch.mjs), so the code may move
// and its variables may be renamed.
//
// Two bugs of other implementations cannot occur here. One is compaction without a commit index: every log batch carries the
// latest one. The other is a follower that commits or acknowledges up to the end of its log instead of the matched prefix: the
// first append that it accepts from a leader starts where their logs diverge, and truncates the conflicting entries.

import type { DirectedTheme } from "./swarm.js";

export interface Mutant {
  readonly name: string;
  /** The bug's effect, or where it was seen. */
  readonly why: string;
  /** Code that occurs exactly once in src/. */
  readonly find: string;
  /** May only use variables that also appear in `find`. */
  readonly replace: string;
  /** The directed theme used to find the bug. Without one, ordinary seeds are run. */
  readonly theme?: DirectedTheme;
}

export const MUTANTS: readonly Mutant[] = [
  {
    name: "deleted keys not indexed from a snapshot",
    why: "a node that caught up by snapshot misses deleted keys when it reads an earlier revision",
    find: "yield encodeRow(DELETION_CODEC, { key: stored, value: change.revision }, arena);",
    replace: "",
  },
  {
    name: "moved replica leaves no tombstone",
    why: "a peer creates it again, without the term and the vote that it had",
    find: "try { await logs.removeGroup(id); }",
    replace: "try { void logs, id; }",
    theme: "moving replicas",
  },
  {
    name: "returning replica forgets its vote",
    why: "it can vote twice in one term",
    find: "hardState: old.term > term ? newHardState(old.term, old.vote, 0n) : newHardState(term, leader, 0n),",
    replace: "hardState: newHardState(0n, 0n, 0n),",
    theme: "moving replicas",
  },
  {
    name: "split promotes learners",
    why: "the new group counts on a member that is still catching up",
    find: "[...learners, ...learnersNext].map((id) => member(id, true))",
    replace: "[...learners, ...learnersNext].map((id) => member(id, false))",
    theme: "splitting groups",
  },
  {
    name: "split does not wait for the new group",
    why: "a crash loses the part that moves",
    find: "return node.extendApply(() => createChild(host, groups, split, node.membership));",
    replace: "void createChild(host, groups, split, node.membership); return Promise.resolve();",
    theme: "splitting groups",
  },
  {
    name: "initial states not compared",
    why: "a member that missed a split starts empty, and its log matches the leader's",
    find: "if (own === NO_BOOTSTRAP_ID) return !isIntroduction;",
    replace: "if (own >= NO_BOOTSTRAP_ID) return !isIntroduction;",
    theme: "missed initial states",
  },
  {
    name: "initial members not compared",
    why: "members of one group count different majorities",
    find: "if (own === NO_BOOTSTRAP_ID) return !isIntroduction;",
    replace: "if (own >= NO_BOOTSTRAP_ID) return !isIntroduction;",
    theme: "other initial members",
  },
  {
    name: "lease not waited out in a fast failover",
    why: "a leader that only looks dead serves reads while its successor accepts writes",
    find: "waitMs = LEASE_MARGIN * leaseMs;",
    replace: "waitMs = 0 * leaseMs;",
    theme: "fast failovers",
  },
  {
    name: "vote not written",
    why: "a vote that a crash forgets is given twice in one term",
    find: "return newHardState(term, vote, reached);",
    replace: "return newHardState(term, this.#hardState.vote, reached);",
  },
  {
    name: "acknowledgement before the disk",
    why: "the leader counts entries that a crash takes back",
    find: "msgType === MessageType.MsgRequestVoteResponse ||\n    msgType === MessageType.MsgAppendResponse",
    replace: "msgType === MessageType.MsgRequestVoteResponse",
  },
  {
    name: "vote answered before the disk",
    why: "etcd-io/raft: a vote that was told and then forgotten",
    find: "msgType === MessageType.MsgRequestVote ||\n    msgType === MessageType.MsgRequestVoteResponse ||",
    replace: "msgType === MessageType.MsgRequestVote ||",
  },
  {
    name: "leader counts itself before its disk",
    why: "etcd-io/raft: what only one disk is to hold is acknowledged before it does",
    find: "if (durable === undefined) this.#persisted(flight);\n    else durable.then(() => this.#persistedLater(flight), this.#fail);",
    replace: "durable?.catch(this.#fail);\n    this.#persisted(flight);",
  },
  {
    name: "write acknowledged before it is committed to disk",
    why: "a group commit that answers first",
    find: "await this.#options.commit(changes, limit);",
    replace:
      "for (const { resolve } of this.#inFlight) resolve();\n      await this.#options.commit(changes, limit);",
  },
  {
    name: "failed write taken for a good one",
    why: "fsyncgate: the error is swallowed and the node goes on",
    find: "const failure = this.#writeFailed(await commitCause(error, this.#options.clock)); this.fail(failure);",
    replace: "const failure = this.#writeFailed(await commitCause(error, this.#options.clock));",
  },
  {
    name: "entry of an earlier term committed by counting",
    why: "paper §5.4.2, figure 8",
    find: "if (!commitUpTo(raft, index, raft.term)) return false;",
    replace: "if (!commitUpTo(raft, index, raft.log.maybeTerm(index) ?? raft.term)) return false;",
  },
  {
    name: "logs compared by length alone",
    why: "OpenRaft: the last log id compared as if the term did not matter (paper §5.4.1)",
    find: "return lastTerm > ownTerm || (lastTerm === ownTerm && lastIndex >= this.lastIndex());",
    replace: "return ownTerm >= 0n && lastTerm >= 0n && lastIndex >= this.lastIndex();",
  },
  {
    name: "logs compared by term alone",
    why: "a shorter log of the same term wins the election",
    find: "return lastTerm > ownTerm || (lastTerm === ownTerm && lastIndex >= this.lastIndex());",
    replace: "return lastTerm >= ownTerm && lastIndex >= 0n;",
  },
  {
    name: "second vote in a term",
    why: "whoever asks gets it",
    find: "raft.vote === message.from ||",
    replace: "message.from !== 0n ||",
  },
  {
    name: "voter with an empty disk takes part",
    why: "it has forgotten what it voted for and acknowledged",
    find: "if (own !== undefined && own.id !== this.#id && asOf >= this.#asOf) {",
    replace: "if (own !== undefined && own.id !== this.#id && asOf < 0n) {",
    theme: "emptied disks",
  },
  {
    name: "voter with an older disk takes part",
    why: "the same, when its folder was replaced by an older copy",
    find: "if (own?.id === this.#id && term !== undefined && own.term > term) {",
    replace: "if (own?.id === this.#id && term !== undefined && own.term < 0n) {",
    theme: "emptied disks",
  },
  {
    name: "append without looking at the entry before",
    why: "paper §5.3: the consistency check",
    find: "if (!this.matchTerm(previous.index, previous.term)) return undefined;",
    replace: "if (previous.index > this.lastIndex()) return undefined;",
  },
  {
    name: "late append cuts off what followed it",
    why: "OpenRaft: everything behind the previous entry deleted before it is compared",
    find: "const conflict = this.findConflict(entries);",
    replace:
      "const head = entries[0]?.index;\n    const conflict = head !== undefined && head > this.committed ? head : this.findConflict(entries);",
  },
  {
    name: "commit index of the leader taken as it is",
    why: "a follower commits what it has not compared yet",
    find: "this.commitTo(minOf(leaderCommit, lastNew));",
    replace: "this.commitTo(leaderCommit);",
  },
  {
    name: "heartbeat carries the whole commit index",
    why: "a peer is told to commit what it may not have",
    find: "message.commit = minOf(progress.matched, raft.log.committed);",
    replace: "message.commit = raft.log.committed;",
  },
  {
    name: "half is a majority",
    why: "OpenRaft: quorum off by one",
    find: "return Math.floor(size / 2) + 1;",
    replace: "return Math.ceil(size / 2);",
  },
  {
    name: "joint consensus commits by the new half alone",
    why: "OpenRaft: the joint configuration ignored when committing (thesis §4.3)",
    find: "return this.outgoing.size === 0 ? incoming : minOf(incoming, this.outgoing.majorityIndex(matched));",
    replace: "return incoming;",
    theme: "parted in joint",
  },
  {
    name: "joint consensus elects by the new half alone",
    why: "two halves, two leaders",
    find: 'return incoming === "won" && outgoing === "won" ? "won" : "pending";',
    replace: "return incoming;",
    theme: "parted in joint",
  },
  {
    name: "joint configuration is never left",
    why: "raft-rs: the entry that leaves it is not proposed",
    find: "if (!raft.tracker.conf.autoLeave || hasPendingConfChange(raft, leader)) return;",
    replace: "if (raft.tracker.conf.autoLeave || hasPendingConfChange(raft, leader)) return;",
  },
  {
    name: "read without asking a majority",
    why: "a deposed leader answers from what it has",
    find: "if (alone || holdsLease(raft, leader)) {",
    replace: "if (alone || leader !== undefined) {",
    theme: "deposed leaders",
  },
  {
    name: "read before the first commit of the term",
    why: "thesis §6.4: a new leader does not know yet what is committed",
    find: "if (!hasCommittedInTerm(raft)) {",
    replace: "if (!hasCommittedInTerm(raft) && raft === undefined) {",
  },
  {
    name: "read served before it is applied",
    why: "the state is older than the index that was confirmed",
    find: "if (read.index === undefined || read.index > applied) {",
    replace: "if (read.index === undefined) {",
  },
  {
    name: "context of a read used again",
    why: "raft-rs, etcd-io/etcd#20418: a late answer vouches for a read that came after it",
    find: "this.#counter += 1;",
    replace: "this.#counter = 1;",
    theme: "late answers",
  },
  {
    name: "lease without an end",
    why: "a deposed leader goes on reading by its lease",
    find: "isLeader && ageMs < this.options.leaseMs &&",
    replace: "isLeader && this.options.leaseMs > 0 &&",
    theme: "deposed leaders",
  },
  {
    name: "old state served as fresh enough",
    why: "a reader who said how much he bears gets something older",
    find: "if (maxStalenessMs > 0 && ageMs <= maxStalenessMs) return appliedIndex();",
    replace: "if (maxStalenessMs > 0 && ageMs >= 0) return appliedIndex();",
    theme: "deposed leaders",
  },
  {
    name: "lease kept over a transfer",
    why: "the other may lead before the lease is over",
    find: "this.#forfeited = true;",
    replace: "",
    theme: "unseen transfers",
  },
  {
    name: "votes right after a restart",
    why: "a restarted node breaks the lease that it helped to grant",
    find: "return asksForVote(message) && this.context.clock.nowMs() < this.options.votesFromMs;",
    replace: "return asksForVote(message) && this.options.votesFromMs < 0;",
    theme: "isolated voters",
  },
  {
    name: "leader's lease not honoured",
    why: "a follower that hears from its leader helps to depose it, though it has granted a lease",
    find: "if (leaderOf(raft) !== NO_NODE && raft.electionElapsed < electionTick) return true;",
    replace: "if (leaderOf(raft) !== NO_NODE && raft.electionElapsed < 1) return true;",
    theme: "isolated voters",
  },
  {
    name: "two membership changes at once",
    why: "majorities of the first and the third configuration need not overlap (thesis §4.1)",
    find: 'if (pending) return "another change is not applied yet";',
    replace: "",
    theme: "two changes",
  },
  {
    name: "membership not waited for",
    why: "an applied change that a crash forgets",
    find: "await log.saveMembership(toRecord(after)); if (!this.#halted) observer",
    replace: "toRecord(after); if (!this.#halted) observer",
  },
  {
    name: "older snapshot replaces a newer log",
    why: "a delayed snapshot takes back what is committed",
    find: "if (index < log.committed) {",
    replace: "if (index < log.committed && index < 0n) {",
    theme: "snapshots sent again",
  },
  {
    name: "snapshot of a group without the peer",
    why: "the peer drops it, and is sent the same for ever",
    find: "return isNamed && index > 0n &&",
    replace: "return index > 0n &&",
  },
  {
    name: "snapshot counts as persisted at once",
    why: "raft-rs: entries applied on a log that is not written",
    find: "this.persisted = minOf(this.persisted, this.committed);\n    this.committed = index;",
    replace: "this.committed = index;\n    this.persisted = index;",
  },
  {
    name: "log replaced before the body is there",
    why: "a crash in between leaves a log that begins behind every state",
    find: "this.parts.node.hasReady() && this.#bodyIsInstalled()",
    replace: "this.parts.node.hasReady()",
  },
  {
    name: "report of a snapshot lost",
    why: "the peer gets nothing until the next election",
    find: 'else node.reportSnapshot(report.id, report.delivered ? "finish" : "failure");',
    replace: "",
  },
  {
    name: "log cut behind what the state holds in memory",
    why: "a crash loses what neither log nor state has",
    find: "if (!this.#compactsBehindSnapshots) return stateMachine.durableIndex;",
    replace: "if (!this.#compactsBehindSnapshots) return stateMachine.appliedIndex;",
    theme: "late states",
  },
  {
    name: "state called durable before it is",
    why: "as above, told by the state machine",
    find: "await store.write(rows, batch.state);",
    replace: "this.#durableIndex = batch.state.appliedIndex;\n      await store.write(rows, batch.state);",
    theme: "late states",
  },
  {
    name: "last index not written after a cut",
    why: "old entries come back at the next start",
    find: "if (last !== extent.last) records.set(",
    replace: "if (last > extent.last) records.set(",
  },
  {
    name: "damage not noticed",
    why: "a record is believed whatever its checksum says",
    find: "this.#chain.append(record, entryRecordProblem(index, record) === undefined);",
    replace: "this.#chain.append(record, index >= 0n);",
  },
  {
    name: "state ahead of the log",
    why: "applied before this node's disk has it: after a crash the state contains what the log does not",
    find: 'readOnlyOption: "safe", maxApplyUnpersistedLogLimit: 0,',
    replace: 'readOnlyOption: "safe", maxApplyUnpersistedLogLimit: Number.POSITIVE_INFINITY,',
    theme: "late logs",
  },
  {
    name: "proposer answered with another's result",
    why: "an entry was overwritten, and what took its place is taken for it",
    find: "if (waiting.entryId?.term === term) return waiting;",
    replace: "if (waiting.place !== undefined && term > 0n) return waiting;",
  },
  {
    name: "proposals without a limit",
    why: "memory grows with what is asked",
    find: "if (this.count >= maxPending || this.#bytes",
    replace: "if (this.count < 0 || maxPending < 0 || this.#bytes",
  },
  {
    name: "retried write applied twice",
    why: "the session is not asked",
    find: "const admission = writeId && sessions.admit(writeId);",
    replace: 'const admission = writeId && { kind: "new" };',
  },
  {
    name: "condition of a write not looked at",
    why: "compare-and-set that only sets",
    find: "?.modRevision ?? 0n; if (modRevision === ifModRevision) return undefined;",
    replace: "?.modRevision ?? 0n; if (modRevision >= 0n) return undefined;",
  },
  {
    name: "transaction of several revisions",
    why: "what one transaction writes is not of one revision",
    find: "this.#write(view, key, record, previous);",
    replace:
      "if (view.revision > this.revision) this.history.commit();\nrecord.modRevision = this.revision + 1n;\nif (previous === undefined) record.createRevision = record.modRevision;\nthis.#write(view, key, record, previous);",
  },
  {
    name: "end of the log not looked at",
    why: "a torn batch: the last entries are not there, and nobody asks",
    find: "this.#chain.requireComplete(this.#records.extent.last);",
    replace: "",
  },
  {
    name: "sessions forgotten with a restart",
    why: "nodes remember different things",
    find: 'this.sessions.load(state, readMetadata(file, "session"));',
    replace: "this.sessions.load(state, []);",
  },
  {
    name: "commit index of a vote believed",
    why: "committed without looking whose entry is there",
    find: "if (!raft.log.maybeCommit(commit, commitTerm)) return;",
    replace: "if (commit > raft.log.lastIndex()) return;\n  raft.log.commitTo(commit);",
  },
  {
    name: "forgotten session taken for a new one",
    why: "a write that is sent again long after takes effect twice",
    find: "return id.knownRevision < this.#forgottenRevision ?",
    replace: "return id.knownRevision < 0n ?",
  },
  {
    name: "lease not renewed by a change of leader",
    why: "a leader that leads again goes by what it knew before, and has missed what the others renewed",
    find: "if (!isLeader || this.#leadership?.term !== term) this.#leadership = undefined;",
    replace: "if (!isLeader || term < 0n) return undefined;",
  },
  {
    name: "lease kept without a majority",
    why: "the holder is told that its lease lives by a leader that was deposed",
    find: "const requestedMs = clock.nowMs(); await node.readIndex(call);",
    replace: "const requestedMs = clock.nowMs(); node.readIndex(call).catch(() => undefined);",
    theme: "stale leaders",
  },
  {
    name: "watch woken by the last change of several",
    why: "those who wait go on behind what they have not seen",
    find: "if (watcher.changedAt !== undefined) return;\n    watcher.changedAt = revision;",
    replace: "watcher.changedAt = revision;",
  },
  {
    name: "watch goes on over a snapshot",
    why: "what came with it is never told",
    find: "this.#watchers.notifyAll();",
    replace: "this.#watchers.notifyAll(this.head + 1n);",
  },
  {
    name: "range deleted but for its first key",
    why: "off by one",
    find: "(entry) => { view.remove(entry.key, entry.record); if (deletion.returnsPrevious) previous.push(entry); count += 1;",
    replace:
      "(entry) => { if (count > 0) view.remove(entry.key, entry.record); if (deletion.returnsPrevious) previous.push(entry); count += 1;",
  },
  {
    name: "range compared by its first key",
    why: "a transaction goes ahead although another key is not as it was",
    find: "if (!chunk.every(({ record }) => holds(comparison, record, restoredRevisions))) return false;",
    replace:
      "if (chunk.length > 0) { if (holds(comparison, chunk[0].record, restoredRevisions)) break; return false; }",
  },
  {
    name: "range read as it is on disk",
    why: "what waits for the disk is missing, and that is something else on each node",
    find: "return this.#withBuffered({ rows: stored, more }, bounds, limit, (row) => this.#decode(row));",
    replace:
      'if (this.isPersistent && this.#codec.table === "records") return { rows: stored, more };\nreturn this.#withBuffered({ rows: stored, more }, bounds, limit, (row) => this.#decode(row));',
  },
  {
    name: "leader stops without handing over",
    why: "every upgrade costs an election timeout",
    find: "if (!runtime.isLeader || others.length === 0) return false;",
    replace: "if (runtime.isLeader || others.length === 0) return false;",
  },
  {
    name: "leader whose disk hangs leads on",
    why: "it sends heartbeats, and nothing is written any more",
    find: "if (appendingForMs >= this.context.settings.electionTimeoutMs)",
    replace: "if (appendingForMs < 0)",
    theme: "leaders with bad disks",
  },
  {
    name: "writes under way called undone by a stop",
    why: "the client sends again what the next leader commits all the same",
    find: 'isNotApplied ? alreadyStopped() : nodeStopped("earlier proposals may or may not be applied")',
    replace: "alreadyStopped()",
    theme: "orderly stops",
  },
  {
    name: "next page of another revision",
    why: "what was written between two pages is in the second and not in the first",
    find: "const found = yield* readRange(view.at(revision), query);",
    replace: "const found = yield* readRange(view.reader, query);",
  },
  {
    name: "deleted key missing from earlier revisions",
    why: "a read of an earlier revision omits the keys that were deleted since",
    find: "if (record === undefined) this.#deletions.set(stored, revision);",
    replace: "",
  },
  {
    name: "replaced record not indexed",
    why: "watches and reads of earlier revisions cannot find a value that was overwritten",
    find: "if (previous !== undefined) this.#versions.set(versionKey(stored, change), true);",
    replace: "",
  },
  {
    name: "loss of a sleeping group's leader not noticed",
    why: "TiKV: the members of a hibernated region wait for a leader that is gone",
    find: "} else if (!isAlive && id === leaderOf(raft)) {",
    replace: "} else if (!isAlive && id !== leaderOf(raft)) {",
    theme: "sleeping groups",
  },
  {
    name: "leader sleeps before the others do",
    why: "those who have not heard of it wake it again and again",
    find: "return asleep !== undefined && this.#mayAllSleep() && this.#alivePeers().every((id) => asleep.has(id));",
    replace: "return asleep !== undefined && this.#mayAllSleep();",
    theme: "sleeping groups",
  },
  {
    name: "entries replaced while the log's file is copied",
    why: "the new file has what another leader has taken back",
    find: "if (first !== undefined) this.#copied = minOf(this.#copied, first - 1n);",
    replace: "if (first === undefined) return;",
    theme: "copied logs",
  },
  {
    name: "new file of the log without a flushed name",
    why: "a power cut brings the old file back, and with it the log of that time",
    find: "await syncFolder(dirname(file)).catch(",
    replace: "await Promise.resolve(file).catch(",
  },
  {
    name: "backup of an earlier snapshot",
    why: "it lacks what was acknowledged since",
    find: "let latest = options.take === true ? undefined : snapshots.latest();",
    replace: "let latest = options.take === true ? snapshots.latest() : undefined;",
    theme: "restored backups",
  },
  {
    name: "second cluster out of a backup like the first",
    why: "old holders of a lock pass where new ones are refused",
    find: "for (let time = 0; time <= restoredBefore; time += 1)",
    replace: "for (let time = 0; time <= Math.min(restoredBefore, 0); time += 1)",
    theme: "restored backups",
  },
  {
    name: "lock taken when the one before has gone",
    why: "who had waited there may have given up, and somebody else still has the lock",
    find: "await waitForDeletion(client, before.key, revision, signal);\n    signal.throwIfAborted();",
    replace: "await waitForDeletion(client, before.key, revision, signal);\n    return;",
    theme: "programs",
  },
  {
    name: "watch resumed where its last update began",
    why: "a change is told again after every failure of a node",
    find: "next = response.revision + 1n;\n          yield watchUpdate(",
    replace: "next = response.revision;\n          yield watchUpdate(",
    theme: "programs",
  },
];
