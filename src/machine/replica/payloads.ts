// Parses one input with the schemas of several definitions, because a handler gets only what its own schema has produced.

import type { Payload } from "../input/input.js";
import type { Machine } from "../machine.js";

/** Returns the payload for each of `newest` and its predecessors that has the command and accepts the input. It never rejects. */
export async function payloadsOf(
  newest: Machine | undefined,
  name: string,
  input: unknown,
): Promise<ReadonlyMap<Machine, Payload>> {
  const payloads = new Map<Machine, Payload>();
  const parse = async (definition: Machine): Promise<void> => {
    const command = definition.commands.get(name);
    if (command !== undefined) payloads.set(definition, await command.input.encode(input));
  };
  const parsing: Promise<void>[] = [];
  for (let definition = newest; definition !== undefined; definition = definition.previous)
    parsing.push(parse(definition));
  await Promise.allSettled(parsing);
  return payloads;
}
