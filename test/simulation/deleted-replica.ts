// What a process keeps of a replica that it has deleted, and how an invitation brings the group back.

import { create } from "@bufbuild/protobuf";
import { type Tombstone, TombstoneSchema } from "../../src/gen/records_pb.js";
import {
  acceptInvitation,
  type ReturningLog,
  readInvitation,
} from "../../src/node/membership/readmission.js";
import { LmdbStorage } from "../../src/storage/lmdb-storage.js";
import type { Disk } from "./disk/disk.js";
import type { Station, Wiring } from "./network/transport.js";

type Listener = Pick<Station, "process" | "snapshots" | "clock" | "logger">;

export class DeletedReplica {
  readonly #tombstone: Tombstone;
  readonly #identity: LmdbStorage["identity"];

  /** @param keepsLogEnd false: any invitation is accepted, as after damage. The term is always kept, since the invariants go by node id */
  constructor(
    private readonly folder: { readonly disk: Disk; readonly dir: string; readonly wiring: Wiring },
    { storage, identity }: LmdbStorage,
    keepsLogEnd: boolean,
  ) {
    const { term, vote } = storage.initialState().hardState;
    const lastIndex = keepsLogEnd ? storage.lastIndex() : 0n;
    const lastTerm = keepsLogEnd ? storage.term(lastIndex) : 0n;
    this.#tombstone = create(TombstoneSchema, { term, vote, lastIndex, lastTerm });
    this.#identity = identity;
  }

  /** Resolves when the folder has the empty log of a returning replica. */
  async returnByInvitation(listener: Listener): Promise<void> {
    const { disk, dir } = this.folder;
    // The folder keeps its identity: a process with many groups does not get a new one.
    const texts = [...disk.texts];
    disk.replaceBy(undefined);
    for (const [path, text] of texts) disk.texts.set(path, text);
    const { hardState, membership } = await this.#invitation(listener);
    const { snapshots, clock } = listener;
    const log = await LmdbStorage.open({ ...this.#identity, dir, snapshots, clock });
    await log.append({ snapshot: undefined, entries: [], hardState, mustSync: true });
    await log.saveMembership(membership);
    await log.close();
  }

  async #invitation(listener: Listener): Promise<ReturningLog> {
    const { wiring } = this.folder;
    const id = this.#identity.nodeId;
    const start = await new Promise<ReturningLog>((resolve) => {
      wiring.connect({
        ...listener,
        identityHeader: () => "",
        verifyPeer: () => undefined,
        onUse: () => {},
        inbox: {
          id,
          admits: () => true,
          reportUnreachable: () => {},
          reportSnapshot: () => {},
          step: (messages) => {
            for (const invitation of messages.flatMap((message) => readInvitation(message) ?? [])) {
              const accepted = acceptInvitation(invitation, this.#tombstone);
              if (accepted !== undefined) resolve(accepted);
            }
          },
        },
      });
    });
    wiring.disconnect(id);
    return start;
  }
}
