// Brings dist/ up to date before the tests that run it.

import { ensureBuilt } from "../scripts/ensure-built.mjs";

export default async function setup(): Promise<void> {
  const { built, message } = await ensureBuilt();
  if (built) console.log(message);
}
