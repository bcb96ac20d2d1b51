// The program of a worker thread, which runs one task for each message.

import { parentPort } from "node:worker_threads";
import { messageOf } from "../../util/thrown.js";
import { codesOf } from "../sql/errors.js";
import type { TaskRequest, TaskResponse } from "./messages.js";
import { TASKS } from "./tasks.js";

async function respond({ name, args }: TaskRequest): Promise<TaskResponse> {
  try {
    return { result: await Reflect.apply(TASKS[name], undefined, args) };
  } catch (error) {
    return { message: messageOf(error), codes: codesOf(error) };
  }
}

parentPort?.on("message", async (request: TaskRequest) => parentPort?.postMessage(await respond(request)));
