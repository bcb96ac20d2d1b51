// What the main thread and a worker thread send to each other.

import type { ErrorCodes } from "../sql/errors.js";
import type { TASKS } from "./tasks.js";

export type Tasks = typeof TASKS;

export interface TaskRequest {
  readonly name: keyof Tasks;
  readonly args: readonly unknown[];
}

export type TaskResponse<Result = unknown> =
  { readonly result: Result } | { readonly message: string; readonly codes: ErrorCodes };
