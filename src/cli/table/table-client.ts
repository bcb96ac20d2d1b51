// Calls TableService with failover.

import { randomUUID } from "node:crypto";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { MAX_PAGE_ROWS } from "../../database/engine/operator/limits.js";
import {
  type RowWriteSchema,
  type ScanRowsRequest,
  type TableInfo,
  type TableRow,
  TableService,
  type WriteRowsResponse,
} from "../../gen/raftnode/tables_pb.js";
import type { ClientChannel } from "../../store/client/channel.js";
import type { ClientOptions } from "../arguments.js";
import { withChannel } from "../client-session.js";

export type RowWrite = MessageInitShape<typeof RowWriteSchema>;

/** What becomes of an existing row with another value. By default, it is a conflict. */
export interface WriteMode {
  readonly replace?: boolean;
  readonly ifAbsent?: boolean;
}

type Selection = Pick<ScanRowsRequest, "table"> &
  Partial<Pick<ScanRowsRequest, "index" | "prefix" | "start" | "end" | "reverse">>;

const { listTables, getRow, scanRows, writeRows } = TableService.method;

/**
 * Runs `work` with a client, and closes it afterwards.
 * @throws CommandError with the exit status that matches the failure
 */
export function withTables<Result>(
  options: ClientOptions,
  work: (tables: TableClient) => Promise<Result>,
): Promise<Result> {
  return withChannel(options, (channel) => work(new TableClient(channel)));
}

/** Keys and values are JSON texts. Each call has the whole deadline, and throws a `PlacementError`. */
export class TableClient {
  constructor(private readonly channel: ClientChannel) {}

  async list({ count = false }: { readonly count?: boolean } = {}): Promise<readonly TableInfo[]> {
    return (await this.channel.read(listTables, { count }, undefined)).tables;
  }

  async get(table: string, key: string): Promise<string | undefined> {
    return (await this.channel.read(getRow, { table, key }, undefined)).value;
  }

  async *pages(selection: Selection, maxRows: number): AsyncGenerator<readonly TableRow[]> {
    let pageToken = "";
    let left = maxRows;
    while (left > 0) {
      const request = { ...selection, pageToken, limit: Math.min(left, MAX_PAGE_ROWS) };
      const { rows, nextPageToken } = await this.channel.read(scanRows, request, undefined);
      yield rows;
      if (nextPageToken === "") return;
      pageToken = nextPageToken;
      left -= rows.length;
    }
  }

  /** The batch takes effect exactly once, however often it has to be sent. */
  async write(
    table: string,
    rows: readonly RowWrite[],
    { replace = false, ifAbsent = false }: WriteMode,
  ): Promise<WriteRowsResponse> {
    const request = { table, rows: [...rows], replace, ifAbsent, idempotencyKey: randomUUID() };
    const { message } = await this.channel.failover.run(
      { changes: true, retryUnknown: true },
      undefined,
      (transport, { signal, timeoutMs, headers }) =>
        transport.unary(writeRows, signal, timeoutMs, headers, request),
    );
    return message;
  }
}
