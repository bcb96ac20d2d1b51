// Sends fuzzed inputs to four real nodes: a single-node cluster, one with mutual TLS, one that waits for its peers, and a database
// with `expose` but no tokens. Checks after each round that they are healthy, bounded in memory and unchanged by
// unauthorized callers.

import { join } from "node:path";
import { Random } from "../../../src/testing/time/random.js";
import {
  certifiedClientFuzzer,
  clientFuzzer,
  guestFuzzer,
  PRETENDED_PEERS,
  peerFuzzer,
  unauthenticatedFuzzer,
  unfinishedCallFuzzer,
  wrongPeerFuzzer,
} from "./calls.js";
import { clientExchangeFuzzer, unauthenticatedExchangeFuzzer } from "./exchanges.js";
import { configurationFuzzer, logFileFuzzer } from "./files.js";
import { frameFuzzer } from "./frames.js";
import type { Fuzzer } from "./fuzzer.js";
import { AUTHORITY, tlsBytesFuzzer, tlsClientFuzzer, wrongCertificateFuzzer } from "./handshakes.js";
import { http1Fuzzer } from "./http1.js";
import { Target, type TargetOptions } from "./target.js";

export interface FuzzOptions {
  readonly seed: number;
  readonly seconds: number;
  /** The path of the built command. */
  readonly main: string;
  readonly dir: string;
  readonly log: (line: string) => void;
}

export interface FuzzReport {
  readonly seed: number;
  readonly inputs: Readonly<{ [fuzzer: string]: number }>;
  /** The number of accepted inputs per fuzzer. */
  readonly accepted: Readonly<{ [fuzzer: string]: number }>;
  readonly problem: string | undefined;
  /** The latest inputs before the problem, from at most one round. */
  readonly suspects: readonly string[];
  readonly peakMib: number;
}

interface Inputs {
  readonly fuzzer: Fuzzer;
  readonly at: "alone" | "secured" | "waiting" | "exposing";
  /** Inputs per round, chosen to take about a second. */
  readonly count: number;
}

const ROUND: readonly Inputs[] = [
  { fuzzer: frameFuzzer, at: "alone", count: 20 },
  { fuzzer: http1Fuzzer, at: "alone", count: 40 },
  { fuzzer: unauthenticatedFuzzer, at: "alone", count: 150 },
  { fuzzer: unfinishedCallFuzzer, at: "alone", count: 16 },
  { fuzzer: wrongPeerFuzzer, at: "alone", count: 80 },
  { fuzzer: clientFuzzer, at: "alone", count: 150 },
  { fuzzer: unauthenticatedExchangeFuzzer, at: "alone", count: 60 },
  { fuzzer: clientExchangeFuzzer, at: "alone", count: 60 },
  { fuzzer: peerFuzzer, at: "waiting", count: 150 },
  { fuzzer: guestFuzzer, at: "exposing", count: 80 },
  { fuzzer: tlsBytesFuzzer, at: "secured", count: 40 },
  { fuzzer: wrongCertificateFuzzer, at: "secured", count: 40 },
  { fuzzer: tlsClientFuzzer, at: "secured", count: 20 },
  { fuzzer: certifiedClientFuzzer, at: "secured", count: 80 },
  { fuzzer: configurationFuzzer, at: "alone", count: 100 },
  { fuzzer: logFileFuzzer, at: "alone", count: 2 },
];
const AT_ONCE = 16;
const ROUNDS_UNTIL_RESTART = 5;

export async function fuzz({ seed, seconds, main, dir, log }: FuzzOptions): Promise<FuzzReport> {
  const random = new Random(seed);
  const start = (name: Inputs["at"], more: Pick<TargetOptions, "pretendedPeers" | "authority" | "exposes">) =>
    Target.start({ name, main, dir: join(dir, name), ...more });
  const targets = {
    alone: await start("alone", { pretendedPeers: [] }),
    secured: await start("secured", { pretendedPeers: [], authority: AUTHORITY }),
    waiting: await start("waiting", { pretendedPeers: PRETENDED_PEERS }),
    exposing: await start("exposing", { pretendedPeers: PRETENDED_PEERS, exposes: true }),
  };
  const all = Object.values(targets);
  const inputs = new Map<string, number>();
  const accepted = new Map<string, number>();
  let suspects: string[] = [];
  let peakMib = 0;
  const report = (problem?: string): FuzzReport => ({
    seed,
    inputs: Object.fromEntries(inputs),
    accepted: Object.fromEntries(accepted),
    problem,
    suspects: problem === undefined ? [] : suspects,
    peakMib: Math.round(peakMib),
  });
  const endMs = performance.now() + seconds * 1_000;
  try {
    for (let round = 1; performance.now() < endMs; round += 1) {
      for (const { fuzzer, at, count } of ROUND) {
        suspects = [];
        const target = targets[at];
        const before = fuzzer.source === "unauthorized" ? await target.fingerprint() : "";
        const acceptedCount = await sendInputs(
          fuzzer,
          target,
          count,
          random.fork(`${fuzzer.name} ${round}`),
          suspects,
        );
        inputs.set(fuzzer.name, (inputs.get(fuzzer.name) ?? 0) + count);
        accepted.set(fuzzer.name, (accepted.get(fuzzer.name) ?? 0) + acceptedCount);
        if (fuzzer.source === "unauthorized" && acceptedCount > 0) {
          return report(`${fuzzer.name}: ${acceptedCount} were accepted`);
        }
        await target.check(fuzzer.source !== "unauthorized");
        peakMib = Math.max(peakMib, target.rssMib());
        const after = fuzzer.source === "unauthorized" ? await target.fingerprint() : "";
        if (before !== after) return report(`${fuzzer.name} changed ${before} to ${after}`);
      }
      if (round % ROUNDS_UNTIL_RESTART === 0) {
        for (const target of all) {
          await target.restart();
          await target.check();
        }
      }
      log(
        `round ${round}: ${[...inputs.values()].reduce((sum, count) => sum + count, 0)} inputs, all nodes are healthy, ${peakMib.toFixed(0)} MiB at most`,
      );
    }
    return report();
  } catch (error) {
    return report(error instanceof Error ? error.message : String(error));
  } finally {
    await Promise.all(all.map((target) => target.close()));
  }
}

/** Resolves with the number of accepted inputs. */
async function sendInputs(
  fuzzer: Fuzzer,
  target: Target,
  count: number,
  random: Random,
  sent: string[],
): Promise<number> {
  let left = count;
  let accepted = 0;
  const sender = async (own: Random): Promise<void> => {
    while (left > 0) {
      left -= 1;
      const input = await fuzzer.sendInput(own, target);
      sent.push(`${fuzzer.name}: ${input.description}`);
      if (input.accepted) accepted += 1;
    }
  };
  await Promise.all(
    Array.from({ length: Math.min(AT_ONCE, count) }, (_, at) => sender(random.fork(`${at}`))),
  );
  return accepted;
}
