// Recovers from the messages of nodes up to 0.2.0 what later ones send as data. The texts are those of the released versions, so
// they must not follow a change of today's wording.

import type { ProblemDetail } from "../gen/service_pb.js";
import type { Condition, ErrorFacts } from "../raft/runtime/error-facts.js";

type Explained = Pick<ProblemDetail, "problem" | "remedy">;

const CONDITION_TEXTS: readonly (readonly [RegExp, Condition])[] = [
  [/^another change is pending/, "changePending"],
  [/^learner \d+ has not caught up/, "learnerBehind"],
  [/^only \d+ of the \d+ voters after the change respond/, "votersUnreachable"],
  [/^permissions were changed during the call: retry the call$/, "permissionsChanged"],
];
const ADDRESS_TAKEN = /^address \S+ belongs to node (\d{1,20})$/;
const RETRIES_EXHAUSTED = /^(?:no leader accepted|the leader did not accept) the call within \d+ ms: (.*)/s;

export function factsInMessage(message: string): ErrorFacts | undefined {
  const [, owner] = ADDRESS_TAKEN.exec(message) ?? [];
  if (owner !== undefined) return { condition: "addressTaken", ownerId: BigInt(owner) };
  const [, lastFailure] = RETRIES_EXHAUSTED.exec(message) ?? [];
  if (lastFailure !== undefined) return { condition: "retriesExhausted", lastFailure };
  const [, condition] = CONDITION_TEXTS.find(([text]) => text.test(message)) ?? [];
  return condition && { condition };
}

const DAMAGED_FOLDER = /; if the node still runs other groups, run .* --with NEW-ID=HOST:PORT`/;

/** Reads `GroupReport.problem`. */
export function detailInProblem(message: string): Explained | undefined {
  const problem = message.replace(DAMAGED_FOLDER, "");
  return problem === message ? undefined : { problem, remedy: "damagedFolder" };
}

const HELD_ENTRY = /^(.*, and waits in front of it): (.*)$/s;
/** How the advice of each remedy begins. */
const HELD_ENTRY_ADVICE = [
  ["restart the node to try again", "poisonEntry"],
  ["the node has applied it before", "appliedEntry"],
  ["an earlier version of raft-node may have", "entryOfEarlierVersion"],
] as const;

/** Reads the `impairment` of a report. */
export function detailInImpairment(message: string): Explained | undefined {
  const [, problem = "", advice = ""] = HELD_ENTRY.exec(message) ?? [];
  const [, remedy] = HELD_ENTRY_ADVICE.find(([start]) => advice.startsWith(start)) ?? [];
  return remedy && { problem, remedy };
}
