// The remedies for nodes that give their callers more access than intended, or whose credentials need attention.

import { option, type RemedyEntry } from "./steps.js";

export const ACCESS_REMEDIES = {
  limitCallers: {
    when: "the callers of `expose` or `allowedOrigins` can reach all data",
    see: "database/clients.md#limit-what-callers-can-do",
    options: () => [
      option`upgrade all nodes, and restart them one at a time with expose or routes, and without access.anonymous`,
      option`give every client and operator a token, and then restart the nodes one at a time with access.tokensFile, without access.anonymous, and with tls.peerNames if they have a CA. Nodes without a CA need access.peerTokenFile, in a restart before that`,
    ],
  },
  renewNodeCertificate: {
    when: "a certificate of a node or of its CA expires within 14 days, or has expired",
    see: "operate/security.md#renew-certificates",
    options: () => [
      option`replace the node's certificate file, which needs no restart: new connections fail once it has expired`,
      option`if the node's log names a CA certificate, add its successor to every CA file, renew the certificates that it signed, then remove it`,
    ],
  },
  correctCertificate: {
    when: "a node cannot use its renewed certificate, or its peers may reject it",
    see: "operate/security.md#renew-certificates",
    options: () => [
      option`before you restart any node, give this one a valid certificate of the cluster's CA, for both server and client authentication, with a name from tls.peerNames if that is set, and its key: open connections hide the problem`,
    ],
  },
  correctTokenFile: {
    when: "a node has rejected a changed token file",
    see: "operate/security.md",
    options: () => [
      option`correct the error that the node's log names: the node reloads the file by itself, but cannot restart with it as it is`,
    ],
  },
} satisfies Record<string, RemedyEntry>;
