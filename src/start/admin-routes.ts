// RaftAdminService for a node that a program has assembled itself, with any kind of state machine.

import type { ConnectRouter } from "@connectrpc/connect";
import { type InspectedMachine, readState } from "../database/inspection/read-state.js";
import { type AdminServiceOptions, adminService } from "../server/services/admin-service.js";

/** The options of `adminRoutes`. */
export interface AdminRoutesOptions extends AdminServiceOptions {
  /** The result of `openMachine`. Without it, `ReadState` fails with `unsupported`. */
  readonly machine?: InspectedMachine | undefined;
}

/** Mounts RaftAdminService on a Connect router. */
export function adminRoutes(options: AdminRoutesOptions): (router: ConnectRouter) => void {
  const { machine } = options;
  return adminService({
    ...options,
    readState: machine && ((request, signal) => readState(machine, request, signal)),
  });
}
