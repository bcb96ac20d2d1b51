// Remembers for every member the id of its data folder and the newest term that it was seen in. A node that comes back with another
// folder, or with an older copy of its own, lacks votes and entries that the others rely on. Requests between nodes have a header
// with what the sender remembers, so that such a node learns from any other that it has lost data.

import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { type LogIndex, maxOf, type NodeId, sortedIds, type Term } from "../core/types.js";
import { type Membership, memberIds } from "../node/membership/membership.js";
import type { Logger } from "../node/ports.js";
import { REBUILD_REMEDY, StorageFault } from "../storage/storage-fault.js";
import { DurableTextFile } from "./files/durable-text-file.js";

interface StoreIdentity {
  /** Random, made with the folder. */
  readonly id: string;
  /** Its disk held this term, or a newer one. */
  readonly term: Term;
}

interface IdentityClaims {
  /** The membership that its author has applied. */
  readonly asOf: LogIndex;
  /** Its own among them. */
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
  /** The folder of the log: a node that loses it has a new store. */
  readonly dir: string;
  readonly self: NodeId;
  /** As of what the log holds. Absent: that is told later, and until then all known nodes are members. */
  readonly membership?: Membership | undefined;
  /** The term that this node's disk holds now. Undefined: it is unknown, and not checked. */
  readonly durableTerm: () => Term | undefined;
  readonly logger: Logger;
}

/** Holds the newest identity header of this node. */
const FILE = "stores";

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

  /** @throws StorageFault when the file makes no sense; errors of the file system */
  static async open(options: MemberIdentitiesOptions): Promise<MemberIdentities> {
    const { dir, self, membership, logger } = options;
    const file = new DurableTextFile(join(dir, FILE), logger);
    const saved = await file.read();
    const known = new Map(saved === undefined ? undefined : parseClaims(saved)?.stores);
    const id = saved === undefined ? randomBytes(8).toString("hex") : known.get(self)?.id;
    if (id === undefined) {
      const problem = `it has no entry for node ${self}`;
      throw new StorageFault("inconsistent", { file: join(dir, FILE), problem, remedy: REBUILD_REMEDY });
    }
    known.delete(self);
    const stores = new MemberIdentities(options, file, id, known);
    if (membership === undefined) stores.#members = new Set(known.keys());
    else stores.#setMembership(membership);
    // Before it is sent to peers.
    if (saved === undefined) await file.write(stores.identityHeader());
    return stores;
  }

  get members(): ReadonlySet<NodeId> {
    return this.#members;
  }

  /** Resolves when everything is on the disk. */
  close(): Promise<void> {
    return this.#file.idle();
  }

  /** Goes with every request to another node. */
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

  /** Checks the identity header of a request, and learns from it. A rejection: the request must not be handled. */
  verifyPeer(from: NodeId, text: string): Rejection | undefined {
    if (this.#lastHeaders.get(from) === text) return undefined;
    const claims = parseClaims(text);
    // From a version without this header.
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
    // Only members can stop this node by what they claim. A node with an empty log knows no members yet.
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
      problem: `node ${from} was removed from the group: the newest membership that it knows is that of index ${asOf}`,
    };
  }

  /** Returns whether there was anything new. */
  #learn(from: NodeId, { asOf, stores }: IdentityClaims): boolean {
    let isNew = false;
    for (const [id, told] of stores) {
      if (id === this.#options.self || !this.#members.has(id)) continue;
      const known = this.#known.get(id);
      const isSame = known?.id === told.id;
      const isBelieved = known === undefined ? id === from || asOf >= this.#asOf : asOf > this.#asOf;
      if (isSame ? told.term <= known.term : !isBelieved) continue;
      this.#known.set(id, isSame ? { id: told.id, term: maxOf(known.term, told.term) } : told);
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

/** `57;1=0011223344556677.9,2=8899aabbccddeeff.9`: as of index 57, each member's store and term. */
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
