// Tries certificates in a TLS handshake in memory. Some files load without an error, but fail every connection.

import { duplexPair } from "node:stream";
import { type ConnectionOptions, connect, createServer, type TlsOptions } from "node:tls";

/**
 * Connects a node to itself. Resolves with the reason why one side would not trust the other, or with undefined.
 * @throws the error of the handshake if no connection is possible at all
 */
export async function tryHandshake(
  server: TlsOptions,
  client: ConnectionOptions,
): Promise<string | undefined> {
  const [serverSide, clientSide] = duplexPair();
  try {
    return await new Promise((resolve, reject) => {
      const listener = createServer({ ...server, rejectUnauthorized: false }, (accepted) => {
        accepted.on("error", reject);
        const problem: unknown = accepted.authorizationError ?? dialled.authorizationError;
        resolve(server.requestCert === true && problem ? String(problem) : undefined);
      });
      listener.on("tlsClientError", reject).emit("connection", serverSide);
      // The names by which others reach this node are not known here.
      const unchecked = { rejectUnauthorized: false, checkServerIdentity: () => undefined };
      const dialled = connect({ ...client, ...unchecked, socket: clientSide }).on("error", reject);
    });
  } finally {
    serverSide.destroy();
    clientSide.destroy();
  }
}
