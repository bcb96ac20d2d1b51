// Real nodes with a state machine of their own, whose callers have tokens.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { EmbedOptions, StateMachine } from "../../../src/index.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { addressesFor, quickOptions, startNode } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { Topics } from "./own-service.js";

export const TENANTS = ["acme", "globex"] as const;
export type Tenant = (typeof TENANTS)[number];

export async function startForTenants<M extends StateMachine>(
  size: number,
  options: Pick<EmbedOptions<M>, "stateMachine" | "routes">,
  anonymous = false,
) {
  const folder = temporaryFolder();
  const tokensFile = join(folder, "tokens.toml");
  const peerTokenFile = join(folder, "peer.token");
  const peer = createToken("nodes", ["peer"]);
  const tokens = { acme: createToken("acme", ["client"]), globex: createToken("globex", ["client"]) };
  const saveTokens = (): void =>
    writeFileSync(tokensFile, [peer, ...Object.values(tokens)].flatMap(tokenLines).join("\n"), {
      mode: 0o600,
    });
  saveTokens();
  writeFileSync(peerTokenFile, peer.token, { mode: 0o600 });
  const access = {
    tokensFile,
    peerTokenFile,
    anonymous,
    serviceRoles: { [Topics.typeName]: ["client" as const] },
  };
  const members = await addressesFor(size);
  const nodes = await Promise.all(
    members.map((at) => startNode(at, { ...quickOptions(members), ...options, access })),
  );
  return {
    nodes,
    authorizationOf: (tenant: Tenant): string => `Bearer ${tokens[tenant].token}`,
    /** Gives the tenant's entry another secret. */
    async renew(tenant: Tenant): Promise<void> {
      tokens[tenant] = createToken(tenant, ["client"]);
      saveTokens();
      await Promise.all(nodes.map((node) => node.reloadAccess()));
    },
  };
}
