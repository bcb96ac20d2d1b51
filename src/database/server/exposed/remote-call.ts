// The types of the hook `expose.authorize`: what it learns about a remote call, and what it can decide.

import type { GroupId } from "../../../raft/core/types.js";
import type { AccessRole } from "../../../server/services/access/access-policy.js";
import type { Machine } from "../../machine.js";
import type { Atom } from "../../protocol/typed/machine-types.js";
import type { InputOfView } from "../../protocol/views/view-types.js";

/** The argument of `expose.authorize`. Comparing `kind` and `name` narrows its type. */
export type RemoteCall<M extends Machine = Machine> = {
  /** The token of the caller. It is undefined if the call has no token, or if the node has no token file. */
  readonly caller: { readonly name: string; readonly roles: readonly AccessRole[] } | undefined;
  /** The headers of the request. The caller can set them to anything. */
  readonly headers: Headers;
  /** The group that is called. It is `0n` on a node with one group. */
  readonly group: GroupId;
} & (
  | CommandCall<M["types"]["commands"]>
  | QueryCall<M["types"]["queries"]>
  | FeedCall<M["types"]>
  | ViewCallOr<M["types"], FeedCall<M["types"]>>
  | LeaseCallOr<M["types"], FeedCall<M["types"]>>
);

/** The result of `expose.authorize`. `true` allows a call, and `{ input }` allows a command, query, view or lease with that input. */
export type Authorization = boolean | { readonly input: unknown } | null | undefined;

export type TableName<Types> = Types extends {
  readonly rows: readonly { readonly table: infer Name }[] | undefined;
}
  ? Name
  : string;

type CommandCall<Commands extends Machine["types"]["commands"]> = {
  [Name in keyof Commands]: {
    readonly kind: "command";
    readonly name: Name;
    readonly input: Unvalidated<Commands[Name]["input"]>;
  };
}[keyof Commands];

type QueryCall<Queries> = unknown extends Queries
  ? { readonly kind: "query"; readonly name: string; readonly input: Unvalidated<undefined> }
  : {
      [Name in keyof Queries]: {
        readonly kind: "query";
        readonly name: Name;
        readonly input: Unvalidated<
          Queries[Name] extends (state: never, input: infer Input) => unknown ? Input : unknown
        >;
      };
    }[keyof Queries];

type FeedCall<Types> = {
  readonly kind: "changes";
  readonly name: TableName<Types>;
  readonly input: undefined;
};

/** With `never` in place of `Otherwise`, code that is generic over any machine would have to handle the kind `view`. */
type ViewCallOr<Types, Otherwise> = Types extends { readonly views: infer Views }
  ? ViewCall<Views>
  : Otherwise;

type ViewCall<Views> = {
  [Name in keyof Views]: {
    readonly kind: "view";
    readonly name: Name;
    readonly input: Unvalidated<InputOfView<Views[Name]>>;
  };
}[keyof Views];

/** `Keys` is unknown if the machine is `any`. The input has no name, which the declarations of a program could not import. */
type LeaseCallOr<Types, Otherwise> = Types extends { readonly leases: infer Keys }
  ? unknown extends Keys
    ? Otherwise
    : {
        readonly kind: "lease";
        readonly name: keyof Keys;
        readonly input: { readonly key: unknown; readonly epoch: bigint };
      }
  : Otherwise;

/**
 * An input that no schema has checked, so it can be any value. The type allows only what is safe with every value: to compare it, to
 * spread it, and to read the expected fields with `?.`, as `unknown`.
 */
type Unvalidated<Input> = { readonly [_ in FieldOf<Input>]?: unknown } | null | undefined;

type FieldOf<Input> = Input extends Atom | readonly unknown[] ? never : keyof Input;
