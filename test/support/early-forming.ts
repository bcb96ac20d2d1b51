// Lets a majority of its members form a cluster, as releases up to 0.13.0 did. Such a cluster can have a member that has never started.

import { onTestFinished, vi } from "vitest";
import { FirstContacts } from "../../src/raft/runtime/bootstrap/first-contacts.js";

/** Applies to the nodes in this process, until the test ends. */
export function formWithMajority(): void {
  const waitingFor = vi.spyOn(FirstContacts.prototype, "waitingFor", "get").mockReturnValue(undefined);
  onTestFinished(() => waitingFor.mockRestore());
}
