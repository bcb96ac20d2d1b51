// Runs a task for each item, with a limit on the tasks in flight.

import { TaskQueue } from "./task-queue.js";

/** After a failure no new task starts, and the error is thrown once the others have ended. */
export async function forEachConcurrently<T>(
  items: Iterable<T>,
  limit: number,
  task: (item: T) => Promise<void>,
): Promise<void> {
  const queue = new TaskQueue(limit);
  const errors: unknown[] = [];
  const run = async (item: T): Promise<void> => {
    if (errors.length === 0) await task(item).catch((error: unknown) => errors.push(error));
  };
  await queue.addAll([...items].map((item) => () => run(item)));
  if (errors.length > 0) throw errors[0];
}
