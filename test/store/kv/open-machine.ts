// Opens the key-value state machine on a real file for the duration of a test.

import { onTestFinished } from "vitest";
import { KvStateMachine, type KvStateMachineOptions } from "../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

/** By default, no timer flushes the machine while the test runs. */
export async function openMachine({
  dir = temporaryFolder(),
  ...options
}: Partial<KvStateMachineOptions> = {}) {
  const machine = await KvStateMachine.open({ dir, flushDelayMs: 3_600_000, ...options });
  onTestFinished(() => machine.close().catch(() => undefined));
  return { dir, machine };
}
