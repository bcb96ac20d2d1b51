// Each of these bugs breaks one rule of `addresses`. See ../mutants.ts for how they are applied.

import type { Mutant } from "../mutants.js";
import { PODS_THEME } from "./simulation.js";

const BUGS: readonly Omit<Mutant, "theme">[] = [
  {
    name: "silence taken for an empty node",
    why: "the nodes that lost their folders form a cluster while the others are down",
    find: "sighting.node === undefined ? sighting.problem : objectionOf(sighting.node, own)",
    replace: "sighting.node === undefined ? undefined : objectionOf(sighting.node, own)",
  },
  {
    name: "lists not compared",
    why: "a node with a stale list forms a cluster that the others do not expect",
    find: "normalized(node.addresses).join() !== normalized(own.addresses).join()",
    replace: "false",
  },
  {
    name: "wrong pod taken for the listed one",
    why: "one empty pod responds for a pod that has data",
    find: "if (isSameAddress(responder.address, address)) return",
    replace: "if (isSameAddress(address, address)) return",
  },
  {
    name: "call of a cluster ignored",
    why: "a node whose list names only itself forms a second cluster",
    find: 'if (name !== "searching" && name !== "joining") return;',
    replace:
      'if ((name !== "searching" && name !== "joining") || this.#options.addresses.length === 1) return;',
  },
  {
    name: "call of a cluster forgotten at a restart",
    why: "the node forms a second cluster while the first is down",
    find: 'record.address === undefined ? SEARCHING : { name: "joining", contact: record.address };',
    replace: "SEARCHING; void record.clear();",
  },
  {
    name: "founder does not wait",
    why: "a node whose list names only itself forms a cluster before the others can call",
    find: "this.#rounds < ROUNDS_PER_ELECTION_TIMEOUT",
    replace: "false",
  },
  {
    name: "silent members not called",
    why: "Raft's connections back off until the founder's wait is over",
    find: "if (!this.#inFlight.has(id)) void this.#callMember(id, address);",
    replace: "void [id, address];",
  },
  {
    name: "forming resumed without asking",
    why: "a founder's returning folder replaces the cluster that has formed without it",
    find: "return !this.ignoresPeers;",
    replace: "return true;",
  },
  {
    name: "forming with a deferred first commit",
    why: "after a power cut, the majority of an unused cluster waits for the other nodes",
    find: "mustSync: mustSync || isFirstCommit",
    replace: "mustSync: mustSync || (isFirstCommit && false)",
  },
  {
    name: "forming with commands before the first commit",
    why: "after a power cut, a majority that has an acknowledged write waits for the other nodes",
    find: "return this.#awaitsFirstCommit;",
    replace: "return false;",
  },
  {
    name: "new node votes at once",
    why: "a node without the log counts towards the majority",
    find: 'const steps: MembershipStep[] = [{ type: "addLearner", id, address }];',
    replace: 'const steps: MembershipStep[] = [{ type: "addVoter", id, address }];',
  },
  {
    name: "learner asks for its vote at once",
    why: "a node that has not caught up counts towards the majority",
    find: "node.readIndex({ signal, deadlineMs: node.electionTimeoutMs })",
    replace: "Promise.resolve([node, signal])",
  },
  {
    name: "promotion forgotten",
    why: "a node stays a learner",
    find: "if (!isVoter(node.membership, node.id)) return this.#askForVote(signal);",
    replace: "if (!isVoter(node.membership, node.id) && this.#rounds > 0) return this.#askForVote(signal);",
  },
  {
    name: "member removed on the word of its successor",
    why: "the leader has not reached another folder at the address",
    find: "await requireReachable({ id, address }, call);",
    replace: "void [id, address, call];",
  },
  {
    name: "member replaced without a majority",
    why: "the proposal removes a member whose folder returns later",
    find: "await node.internals.confirmMajority(call);",
    replace: "void call;",
  },
  {
    name: "silent member removed for a new node",
    why: "a member that is only down loses its place",
    find: "const predecessor = memberAt(node.membership, address);",
    replace:
      "const predecessor = memberAt(node.membership, address) ?? node.membership.voters.find((address) => !node.internals.isActive(address));",
  },
  {
    name: "removed learner asks again",
    why: "a node undoes its removal",
    find: "const wasAdded = node.term > 0n;",
    replace: "const wasAdded = node.term < 0n;",
  },
  {
    name: "unlisted voters left to the leader",
    why: "nobody warns while the leader has the old list, or there is no leader",
    find: "this.#unlistedVoters.check();",
    replace: "if (this.#options.node.isLeader) this.#unlistedVoters.check();",
  },
  {
    name: "listed voter reported",
    why: "a node advises the removal of a member that is only down",
    find: "({ address }) => !addresses.some((listed) => isSameAddress(listed, address))",
    replace: "() => true",
  },
  {
    name: "response of an unlisted voter ignored",
    why: "a node with a stale list advises the removal of a healthy member",
    find: "sighting.responder?.id === voter.id || mayBeVoter",
    replace: "mayBeVoter",
  },
];

export const PODS_MUTANTS = BUGS.map((bug) => ({ ...bug, name: `pods: ${bug.name}`, theme: PODS_THEME }));
