// The remedies for nodes that give their callers more access than intended.

import { option, type RemedyEntry } from "./steps.js";

export const ACCESS_REMEDIES = {
  limitCallers: {
    when: "the callers of `expose` or `allowedOrigins` can reach all data",
    see: "database/clients.md#limit-what-callers-can-do",
    options: () => [
      option`give every client and operator a token, and then restart the nodes one at a time with access.tokensFile, without access.anonymous, and with tls.peerNames if they have a CA. Nodes without a CA need access.peerTokenFile, in a restart before that`,
    ],
  },
} satisfies Record<string, RemedyEntry>;
