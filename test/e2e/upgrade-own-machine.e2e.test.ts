// Upgrades the library under an unchanged program with its own state machine. See upgrade.e2e.test.ts for OLDER_CHECKOUT.

import { cpSync } from "node:fs";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { RaftMetricsService } from "../../src/gen/raftnode/metrics_pb.js";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import type { TestProcess } from "../support/test-process.js";
import {
  compile,
  connect,
  eventually,
  linkedProject,
  nodeVariables,
  run,
} from "./placement-example/support.js";
import { runOk } from "./support.js";

const { OLDER_CHECKOUT = "" } = process.env;
const PROGRAM = "upgraded-placement.mjs";

async function installProgram(library: string): Promise<string> {
  const project = linkedProject(library);
  const modules = ["store", "service", "commands", "gen/placement_pb"];
  await compile(join(OLDER_CHECKOUT, "examples/own-state-machine"), modules, project);
  cpSync(join(import.meta.dirname, PROGRAM), join(project, PROGRAM));
  return project;
}

test.skipIf(OLDER_CHECKOUT === "")(
  "an unchanged program applies each key once, whichever versions lead at its first use and at its retry",
  async () => {
    const [older, newer] = [await installProgram(OLDER_CHECKOUT), await installProgram(PROJECT_ROOT)];
    const addresses = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const [first = "", second = "", third = ""] = addresses;
    const nodes = new Map<string, TestProcess>();
    const start = async (address: string, project: string): Promise<void> => {
      await nodes.get(address)?.stop();
      const node = run(older, [join(project, PROGRAM)], nodeVariables(address, addresses));
      nodes.set(address, node);
      await node.says(/listens/);
    };
    const voters = async () => {
      const { membership } = await createClient(RaftMetricsService, connect(third)).members({});
      return membership?.members.filter(({ learner }) => !learner);
    };
    const writeUnder = async (leader: string, round: number): Promise<void> => {
      const id = (await eventually(voters))?.find(({ address }) => address === leader)?.id;
      await eventually(() => runOk(["leader", "transfer", `${id}`, "--endpoints", addresses.join()]));
      // Every request of a round repeats its key, so an attempt that an election has interrupted can be made again.
      const epochs = await eventually(async () => {
        const client = run(older, [PROGRAM, `${round}`], { ADDRESSES: addresses.join() });
        expect(await client.finished).toMatchObject({ status: 0 });
        return client.stdout.trim().split("\n");
      });
      const firstResults = Array.from({ length: round }, (_, at) => [at + 1, at + 1]);
      expect(epochs).toEqual(Array(1 + addresses.length).fill([...firstResults, round].join()));
    };

    await Promise.all(addresses.map((address) => start(address, older)));
    await expect.poll(voters).toHaveLength(addresses.length);
    await start(first, newer);
    await writeUnder(third, 1);
    await writeUnder(first, 2);
    await writeUnder(third, 3);
    for (const address of [second, third]) await start(address, newer);
    await writeUnder(first, 4);
  },
);
