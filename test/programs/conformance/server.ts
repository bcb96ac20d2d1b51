// Starts the listener that the conformance runner asks for on standard input, and reports its port on standard output.

import { readFileSync } from "node:fs";
import { create, createFileRegistry, fromBinary, type Message, toBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { listenHttp1, listenHttp2 } from "../../../src/raft/transport/listeners.js";
import { conformanceRoutes, schemaOf } from "./service.js";

const HOST = "127.0.0.1";
const LENGTH_BYTES = 4;

interface ServerRequest extends Message {
  readonly httpVersion: number;
  readonly useTls: boolean;
  readonly serverCreds?: { readonly cert: Uint8Array; readonly key: Uint8Array };
  readonly clientTlsCert: Uint8Array;
  readonly messageReceiveLimit: number;
}

/** @param descriptors the file with the suite's compiled schemas */
export async function serve(descriptors: string): Promise<void> {
  const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(descriptors)));
  const input = Buffer.concat(await process.stdin.toArray()).subarray(LENGTH_BYTES);
  const request = fromBinary(schemaOf(registry, "ServerCompatRequest"), input) as ServerRequest;
  const { httpVersion, useTls, serverCreds, clientTlsCert, messageReceiveLimit } = request;
  const mutual = clientTlsCert.length > 0 && {
    ca: Buffer.from(clientTlsCert),
    requestCert: true,
    rejectUnauthorized: true,
  };
  const tls =
    useTls && serverCreds
      ? { cert: Buffer.from(serverCreds.cert), key: Buffer.from(serverCreds.key), ...mutual }
      : undefined;
  const routes = conformanceRoutes(registry, {
    jsonOptions: { registry },
    compressMinBytes: 1_024,
    ...(messageReceiveLimit > 0 && { readMaxBytes: messageReceiveLimit }),
  });
  const listen = httpVersion === 1 ? listenHttp1 : listenHttp2;
  const { address } = await listen({ host: HOST, port: 0, tls, routes, logger: SILENT, shutdownGraceMs: 0 });
  const schema = schemaOf(registry, "ServerCompatResponse");
  const response = toBinary(schema, create(schema, { host: HOST, port: address.port, pemCert: tls?.cert }));
  const length = Buffer.alloc(LENGTH_BYTES);
  length.writeUInt32BE(response.length);
  process.stdout.write(Buffer.concat([length, response]));
}
