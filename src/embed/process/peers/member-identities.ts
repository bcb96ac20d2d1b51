// Remembers each member's data folder id and the highest term seen from it. A node that comes back with a different folder, or an
// older copy of its own, lacks votes and entries that the others rely on. Every request between nodes carries the sender's
// records in a header, so that such a node learns from any peer that it has lost data.

import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { type LogIndex, maxOf, type NodeId, sortedIds, type Term } from "../../../core/types.js";
import { type Membership, memberIds } from "../../../node/membership/membership.js";
import { SILENT } from "../../../node/options.js";
import type { Logger } from "../../../node/ports.js";
import { REBUILD_REMEDY, StorageFault } from "../../../storage/storage-fault.js";
import { DurableTextFile } from "../../files/durable-text-file.js";

interface StoreIdentity {
  /** A random id, generated when the folder is created. */
  readonly id: string;
  /** The store has persisted at least this term. */
  readonly term: Term;
}

interface IdentityClaims {
  /** The index of the membership that the sender has applied. */
  readonly asOf: LogIndex;
  /** Includes the sender's own store. */
  readonly stores: ReadonlyMap<NodeId, StoreIdentity>;
}

export type Rejection =
  /** The sender is not the node that joined under its id, or is unknown to this node. */
  | { readonly kind: "unknownPeer"; readonly problem: string }
  /** The sender was removed, and does not know it. */
  | { readonly kind: "removed"; readonly problem: string }
  /** This node itself has lost data that its group relies on. */
  | { readonly kind: "dataLoss"; readonly problem: string };

export interface MemberIdentitiesOptions {
  /** The log's folder. A node that loses it gets a new store identity. */
  readonly dir: string;
  readonly self: NodeId;
  /** The membership in the log. If absent, all known nodes count as members until `adopt` is called. */
  readonly membership?: Membership | undefined;
  /** Returns the term on this node's disk, or undefined if it is unknown, which skips the term check. */
  readonly durableTerm: () => Term | undefined;
  readonly logger: Logger;
}

/** Holds the newest identity header of this node. */
const FILE = "stores";

/** Resolves with undefined if nothing is saved yet. @throws StorageFault if the file is invalid, or a file system error */
export async function readIdentities(
  dir: string,
  self: NodeId,
): Promise<ReadonlyMap<NodeId, StoreIdentity> | undefined> {
  const file = join(dir, FILE);
  const text = await new DurableTextFile(file, SILENT).read();
  const stores = text === undefined ? undefined : parseClaims(text)?.stores;
  if (text === undefined || stores?.has(self) === true) return stores;
  throw new StorageFault("inconsistent", {
    file,
    problem: `it has no entry for node ${self}`,
    remedy: REBUILD_REMEDY,
  });
}

export class MemberIdentities {
  readonly #options: MemberIdentitiesOptions;
  readonly #file: DurableTextFile;
  readonly #id: string;
  readonly #known: Map<NodeId, StoreIdentity>;
  #members: ReadonlySet<NodeId> = new Set();
  #asOf: LogIndex = 0n;
  #ownHeader: { readonly term: Term; readonly header: string } | undefined;
  /** The last header of each sender, once it is checked: the same header needs no second check. */
  readonly #lastHeaders = new Map<NodeId, string>();

  private constructor(
    options: MemberIdentitiesOptions,
    file: DurableTextFile,
    id: string,
    known: Map<NodeId, StoreIdentity>,
  ) {
    this.#options = options;
    this.#file = file;
    this.#id = id;
    this.#known = known;
  }

  /** @throws StorageFault if the file is invalid, or a file system error */
  static async open(options: MemberIdentitiesOptions): Promise<MemberIdentities> {
    const { dir, self, membership, logger } = options;
    const file = new DurableTextFile(join(dir, FILE), logger);
    const saved = await readIdentities(dir, self);
    const known = new Map(saved);
    const id = known.get(self)?.id ?? randomBytes(8).toString("hex");
    known.delete(self);
    const stores = new MemberIdentities(options, file, id, known);
    if (membership === undefined) stores.#members = new Set(known.keys());
    else stores.#setMembership(membership);
    // A new id must be durable before it is sent to peers.
    if (saved === undefined) await file.write(stores.identityHeader());
    return stores;
  }

  get members(): ReadonlySet<NodeId> {
    return this.#members;
  }

  /** Resolves when all pending writes are durable. */
  close(): Promise<void> {
    return this.#file.idle();
  }

  /** Returns the header that is sent with every request to another node. */
  identityHeader(): string {
    const term = this.#options.durableTerm() ?? 0n;
    if (this.#ownHeader?.term !== term) {
      const stores = new Map(this.#known).set(this.#options.self, { id: this.#id, term });
      this.#ownHeader = { term, header: formatClaims({ asOf: this.#asOf, stores }) };
    }
    return this.#ownHeader.header;
  }

  /** Forgets removed nodes, so that their ids can be used again. */
  adopt(membership: Membership): void {
    this.#setMembership(membership);
    this.#changed();
  }

  /**
   * Checks the identity header of a request and records new information from it. If it returns a rejection, the request must not
   * be handled.
   */
  verifyPeer(from: NodeId, text: string): Rejection | undefined {
    if (this.#lastHeaders.get(from) === text) return undefined;
    const claims = parseClaims(text);
    // Older versions do not send this header.
    if (claims === undefined) return undefined;
    const rejection = this.#rejectWrongFolder(from, claims) ?? this.#rejectRemoved(from, claims);
    if (rejection !== undefined) return rejection;
    if (this.#learn(from, claims)) this.#changed();
    if (this.#members.has(from)) this.#lastHeaders.set(from, text);
    return undefined;
  }

  #setMembership(membership: Membership): void {
    this.#members = new Set(memberIds(membership));
    this.#asOf = membership.index;
    for (const id of this.#known.keys()) if (!this.#members.has(id)) this.#known.delete(id);
  }

  #rejectWrongFolder(from: NodeId, { asOf, stores }: IdentityClaims): Rejection | undefined {
    const { self, durableTerm } = this.#options;
    const own = stores.get(self);
    // Only a member's claims can stop this node. A node with an empty log knows no members yet.
    const kind = this.#members.size === 0 || this.#members.has(from) ? "dataLoss" : "unknownPeer";
    const term = durableTerm();
    if (own?.id === this.#id && term !== undefined && own.term > term) {
      const problem = `node ${from} has received term ${own.term} from node ${self}, but the data folder of node ${self} ends in term ${term}`;
      return { kind, problem };
    }
    // A sender with an older membership may mean a removed node, whose id was then given to this one.
    if (own !== undefined && own.id !== this.#id && asOf >= this.#asOf) {
      return { kind, problem: `node ${from} knows node ${self} with another data folder` };
    }
    const shown = stores.get(from);
    const known = this.#known.get(from);
    if (shown === undefined || known === undefined || shown.id === known.id || asOf > this.#asOf)
      return undefined;
    const problem = `node ${from} runs with another data folder than the one that it joined with, so it may have forgotten its votes`;
    return { kind: "unknownPeer", problem };
  }

  /** A node that joins has applied no membership yet; one with an older membership than this node's was removed. */
  #rejectRemoved(from: NodeId, { asOf }: IdentityClaims): Rejection | undefined {
    if (asOf === 0n || asOf >= this.#asOf || this.#members.has(from)) return undefined;
    return {
      kind: "removed",
      problem: `node ${from} was removed from the group: the newest membership that it knows is from index ${asOf}`,
    };
  }

  /** Returns whether any record has changed. */
  #learn(from: NodeId, { asOf, stores }: IdentityClaims): boolean {
    let isNew = false;
    for (const [id, claimed] of stores) {
      if (id === this.#options.self || !this.#members.has(id)) continue;
      const known = this.#known.get(id);
      const isSame = known?.id === claimed.id;
      const isBelieved = known === undefined ? id === from || asOf >= this.#asOf : asOf > this.#asOf;
      if (isSame ? claimed.term <= known.term : !isBelieved) continue;
      this.#known.set(id, isSame ? { id: claimed.id, term: maxOf(known.term, claimed.term) } : claimed);
      isNew = true;
    }
    return isNew;
  }

  #changed(): void {
    this.#ownHeader = undefined;
    this.#lastHeaders.clear();
    this.#file.writeSoon(() => this.identityHeader());
  }
}

/** Formats the membership index and each member's store id and term, as in `57;1=0011223344556677.9,2=8899aabbccddeeff.9`. */
function formatClaims({ asOf, stores }: IdentityClaims): string {
  const each = sortedIds(stores.keys()).map((id) => {
    const store = stores.get(id);
    return `${id}=${store?.id}.${store?.term}`;
  });
  return `${asOf};${each.join(",")}`;
}

const STORE = /^([0-9]{1,20})=([0-9a-f]{16})\.([0-9]{1,20})$/;

function parseClaims(text: string): IdentityClaims | undefined {
  const [asOf = "", list = ""] = text.split(";");
  if (!/^[0-9]{1,20}$/.test(asOf)) return undefined;
  const stores = new Map<NodeId, StoreIdentity>();
  for (const each of list.split(",")) {
    const [, member = "", id = "", term = ""] = STORE.exec(each) ?? [];
    if (id === "") return undefined;
    stores.set(BigInt(member), { id, term: BigInt(term) });
  }
  return { asOf: BigInt(asOf), stores };
}
