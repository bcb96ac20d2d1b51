//! Runs raft-rs nodes behind a pipe, with one line for each command and each response. A node processes all work that a
//! command causes, and its in-memory log survives a restart. `members.ts` is the other end of the pipe.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufWriter, Write};

use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2, ConfState, Entry, EntryType, Message, MessageType, Snapshot};
use raft::storage::MemStorage;
use raft::{Config, RawNode, SnapshotStatus, StateRole};

type Failure = Box<dyn std::error::Error>;

struct Member {
    node: RawNode<MemStorage>,
    storage: MemStorage,
    applied: u64,
}

/// A node's output since the last command.
#[derive(Default)]
struct Output {
    messages: Vec<String>,
    applied: Vec<String>,
    reads: Vec<String>,
}

fn main() -> Result<(), Failure> {
    let mut members = BTreeMap::new();
    let mut out = BufWriter::new(io::stdout());
    for line in io::stdin().lock().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        let response = execute(&mut members, &words)?;
        writeln!(out, "{response}")?;
        out.flush()?;
    }
    Ok(())
}

fn execute(members: &mut BTreeMap<u64, Member>, words: &[&str]) -> Result<String, Failure> {
    let [command, id, rest @ ..] = words else {
        return Err("expected a command and a node id".into());
    };
    let id: u64 = id.parse()?;
    match (*command, rest) {
        ("create", [voters, election_ticks]) => {
            let storage = MemStorage::new();
            // A node that will be added has an empty log. The others start from a snapshot, so that the new node is sent one too.
            if !voters.is_empty() {
                let voters: Result<Vec<u64>, _> = voters.split(',').map(str::parse).collect();
                let mut first = Snapshot::default();
                first
                    .mut_metadata()
                    .set_conf_state(ConfState::from((voters?, vec![])));
                first.mut_metadata().set_index(1);
                first.mut_metadata().set_term(1);
                storage.wl().apply_snapshot(first)?;
            }
            let applied = storage.rl().hard_state().commit;
            members.insert(id, start(id, storage, applied, election_ticks.parse()?)?);
        }
        ("restart", [election_ticks]) => {
            let Member { storage, applied, .. } = members.remove(&id).ok_or("no such node")?;
            members.insert(id, start(id, storage, applied, election_ticks.parse()?)?);
        }
        _ => {
            let member = members.get_mut(&id).ok_or("no such node")?;
            // A rejected input is normal, because messages are lost and leaders change.
            let _ = give_input(member, command, rest)?;
        }
    }
    let member = members.get_mut(&id).ok_or("no such node")?;
    let output = work(member)?;
    let raft = &member.node.raft;
    let role = match raft.state {
        StateRole::Leader => "leader",
        StateRole::Follower => "follower",
        StateRole::Candidate => "candidate",
        StateRole::PreCandidate => "preCandidate",
    };
    let membership = raft.prs().conf().to_conf_state();
    let members = [
        membership.get_voters(),
        membership.get_voters_outgoing(),
        membership.get_learners(),
    ]
    .concat();
    let members: Vec<String> = members.iter().map(u64::to_string).collect();
    Ok(format!(
        "{} {role} {}|{}|{}|{}",
        raft.term,
        members.join(","),
        output.messages.join(","),
        output.applied.join(","),
        output.reads.join(","),
    ))
}

fn start(id: u64, storage: MemStorage, applied: u64, election_ticks: usize) -> Result<Member, Failure> {
    let config = Config {
        id,
        applied,
        election_tick: 10,
        heartbeat_tick: 2,
        // The schedule sets the election timeout, so the node needs no randomness.
        min_election_tick: election_ticks,
        max_election_tick: election_ticks + 1,
        max_size_per_msg: 1024,
        max_inflight_msgs: 16,
        check_quorum: true,
        pre_vote: true,
        ..Default::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let node = RawNode::new(&config, storage.clone(), &logger)?;
    Ok(Member {
        node,
        storage,
        applied,
    })
}

fn give_input(member: &mut Member, command: &str, rest: &[&str]) -> Result<raft::Result<()>, Failure> {
    let Member {
        node,
        storage,
        applied,
    } = member;
    match (command, rest) {
        ("tick", []) => {
            node.tick();
        }
        ("step", [message]) => return Ok(node.step(Message::parse_from_bytes(&bytes_of(message)?)?)),
        ("propose", [data]) => return Ok(node.propose(vec![], bytes_of(data)?)),
        ("change", [change]) => {
            let change = ConfChangeV2::parse_from_bytes(&bytes_of(change)?)?;
            return Ok(node.propose_conf_change(vec![], change));
        }
        ("read", [context]) => node.read_index(bytes_of(context)?),
        ("transfer", [to]) => node.transfer_leader(to.parse()?),
        ("unreachable", [peer]) => node.report_unreachable(peer.parse()?),
        ("snapshot", [peer, "delivered"]) => node.report_snapshot(peer.parse()?, SnapshotStatus::Finish),
        ("snapshot", [peer, "lost"]) => node.report_snapshot(peer.parse()?, SnapshotStatus::Failure),
        ("compact", []) => return Ok(storage.wl().compact(*applied)),
        _ => return Err(format!("unknown command: {command} {rest:?}").into()),
    }
    Ok(Ok(()))
}

/// Processes all of the node's Readys.
fn work(member: &mut Member) -> Result<Output, Failure> {
    let mut output = Output::default();
    while member.node.has_ready() {
        let mut ready = member.node.ready();
        send(&mut output, ready.take_messages())?;
        if *ready.snapshot() != Default::default() {
            member.storage.wl().apply_snapshot(ready.snapshot().clone())?;
            member.applied = ready.snapshot().get_metadata().index;
        }
        apply(member, &mut output, ready.take_committed_entries())?;
        member.storage.wl().append(ready.entries())?;
        if let Some(hard_state) = ready.hs() {
            member.storage.wl().set_hardstate(hard_state.clone());
        }
        send(&mut output, ready.take_persisted_messages())?;
        for read in ready.take_read_states() {
            output
                .reads
                .push(format!("{}:{}", read.index, hex(&read.request_ctx)));
        }
        let mut light = member.node.advance(ready);
        if let Some(commit) = light.commit_index() {
            member.storage.wl().mut_hard_state().set_commit(commit);
        }
        send(&mut output, light.take_messages())?;
        apply(member, &mut output, light.take_committed_entries())?;
        member.node.advance_apply();
    }
    Ok(output)
}

fn apply(member: &mut Member, output: &mut Output, entries: Vec<Entry>) -> Result<(), Failure> {
    for entry in entries {
        let membership = match entry.get_entry_type() {
            EntryType::EntryNormal => None,
            EntryType::EntryConfChange => {
                let change = ConfChange::parse_from_bytes(&entry.data)?;
                Some(member.node.apply_conf_change(&change)?)
            }
            EntryType::EntryConfChangeV2 => {
                let change = ConfChangeV2::parse_from_bytes(&entry.data)?;
                Some(member.node.apply_conf_change(&change)?)
            }
        };
        if let Some(membership) = membership {
            member.storage.wl().set_conf_state(membership);
        }
        member.applied = entry.index;
        output
            .applied
            .push(format!("{}:{}:{}", entry.index, entry.term, hex(&entry.data)));
    }
    Ok(())
}

fn send(output: &mut Output, messages: Vec<Message>) -> Result<(), Failure> {
    for message in messages {
        // raft-rs also returns its local messages.
        if message.get_msg_type() == MessageType::MsgHup {
            continue;
        }
        output.messages.push(hex(&message.write_to_bytes()?));
    }
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes_of(hex: &str) -> Result<Vec<u8>, Failure> {
    (0..hex.len())
        .step_by(2)
        .map(|at| Ok(u8::from_str_radix(&hex[at..at + 2], 16)?))
        .collect()
}
