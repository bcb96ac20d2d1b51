// Runs once before all tests. Tests that start real processes run dist/, so it must be up to date with src/.

import { ensureBuilt } from "../scripts/ensure-built.mjs";

export default async function setup(): Promise<void> {
  const { built, message } = await ensureBuilt();
  if (built) console.log(message);
}
