// TableService lets operators reach the rows of a database. Writes are forwarded to the leader, which authorizes them again; reads
// are linearizable and local.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { TableService, WriteRowsResponseSchema } from "../../gen/raftnode/tables_pb.js";
import { errorDetail, NO_LEADER, toConnectError } from "../../protocol/connect-errors.js";
import { ServiceError } from "../../raft/routing/errors.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { LeaderCalls } from "../../server/services/leader/leader-calls.js";
import type { BatchSender } from "../engine/operator/batch-sender.js";
import { parseBatch } from "../engine/operator/parse-batch.js";
import type { TableReader } from "../engine/operator/table-reader.js";

export interface TableRoutesOptions {
  readonly calls: LeaderCalls;
  readonly reader: TableReader;
  readonly sender: BatchSender;
}

/** Mounts TableService on a Connect router. */
export function tableRoutes({ calls, reader, sender }: TableRoutesOptions): (router: ConnectRouter) => void {
  return (router) =>
    router.service(TableService, {
      listTables: ({ count }, context) =>
        calls.read(context, {}, async () => ({
          tables: count ? await reader.listWithCounts(context) : reader.list(),
        })),
      getRow: ({ table, key }, context) =>
        calls.read(context, {}, () => {
          const value = reader.get(table, key);
          return value === undefined ? {} : { value };
        }),
      scanRows: (request, context) => calls.read(context, {}, () => reader.scan(request)),
      writeRows: (request, context) =>
        calls.write(context, {
          repeatable: request.idempotencyKey !== "",
          here: async (options) => {
            const { table, rows, idempotencyKey } = request;
            if (rows.every(({ change }) => change.case === "delete")) reader.requireTable(table);
            else reader.requireDeclared(table);
            return create(
              WriteRowsResponseSchema,
              await sender.send(parseBatch(request), idempotencyKey, options),
            );
          },
          there: (transport, options) =>
            callUnary(transport, TableService.method.writeRows, request, options).catch(explainOldLeader),
        }),
    });
}

function explainOldLeader(error: unknown): never {
  const isUnknownCall =
    error instanceof ConnectError && error.code === Code.Unimplemented && errorDetail(error) === undefined;
  if (!isUnknownCall) throw error;
  const problem =
    "the leader cannot write rows, because it runs a release without the database: upgrade it, " +
    "or let an upgraded node lead with `raft-node leader transfer`";
  throw toConnectError(new ServiceError("unsupported", problem), "write", NO_LEADER);
}
