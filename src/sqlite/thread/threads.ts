// Runs tasks on worker threads, because `node:sqlite` is synchronous. All machines of a process share two, which start on demand.

import { once } from "node:events";
import { Worker } from "node:worker_threads";
import { SerialQueue } from "../../util/serial-queue.js";
import { messageOf } from "../../util/thrown.js";
import type { TaskRequest, TaskResponse, Tasks } from "./messages.js";
import { THREAD_SOURCE } from "./source.js";

type ResultOf<Name extends keyof Tasks> = Awaited<ReturnType<Tasks[Name]>>;

export class Thread {
  readonly #queue = new SerialQueue();
  #worker: Worker | undefined;

  /** @throws the task's error, with its message and its codes */
  run<Name extends keyof Tasks>(name: Name, ...args: Parameters<Tasks[Name]>): Promise<ResultOf<Name>> {
    return this.#queue.add<ResultOf<Name>>(async (): Promise<ResultOf<Name>> => {
      const response = await this.#send<ResultOf<Name>>({ name, args });
      if ("result" in response) return response.result;
      throw Object.assign(new Error(response.message), response.codes);
    });
  }

  async #send<Result>(request: TaskRequest): Promise<TaskResponse<Result>> {
    try {
      // The program's own flags, such as `--input-type` or `--import`, are not meant for this code.
      this.#worker ??= new Worker(THREAD_SOURCE, { eval: true, execArgv: [] });
      this.#worker.ref();
      this.#worker.postMessage(request);
      const [response] = await once(this.#worker, "message");
      this.#worker.unref();
      return response;
    } catch (cause) {
      this.#worker = undefined;
      // The system has refused it memory or the right to start, so no command is to blame.
      const error = new Error(`a worker thread has failed: ${messageOf(cause)}`, { cause });
      throw Object.assign(error, { syscall: "thread" });
    }
  }
}

/** This thread runs the tasks of a bounded size, for which commands wait. */
export const quickThread = new Thread();
/** This thread runs the tasks that grow with a state, so that one group's migration delays no checkpoint of another. */
export const bulkThread = new Thread();
