// The types with which users describe the views of a database, and the types that are inferred from them.

import type { Mistake, Prefixed } from "../../protocol/mistake.js";
import type { ReadonlyState } from "../definition.js";
import type { QueryInput } from "../protocol/typed/calls.js";
import type { KeyOf, KeyPrefix, ValueOf } from "../tables/table.js";
import type { IndexesOf, IndexKey } from "./definition.js";

interface SelectedRange<Bound> {
  /** Selects the rows that begin with this, as in `range`. */
  readonly prefix?: Bound;
  /** The lower bound, inclusive. */
  readonly start?: Bound;
  /** The upper bound, exclusive. */
  readonly end?: Bound;
  readonly key?: never;
}

type TableSelection<Key, Value, Indexes> =
  | (SelectedRange<KeyPrefix<Key>> & { readonly index?: never })
  | {
      [Name in keyof Indexes]: SelectedRange<KeyPrefix<IndexKey<Value, Indexes[Name]>>> & {
        readonly index: Name;
      };
    }[keyof Indexes]
  | ({ readonly key: Readonly<Key> } & { readonly [_ in "index" | "prefix" | "start" | "end"]?: never });

/** The result of a view's function. For some tables, it has a range of the table or of an `index`, or one `key`. */
export type ViewSelection<Tables> = {
  readonly [Name in keyof Tables]?: TableSelection<
    KeyOf<Tables[Name]>,
    ValueOf<Tables[Name]>,
    IndexesOf<Tables[Name]>
  >;
};

/** The compiler does not check the result of a function for unknown properties, so this type does. */
export type CheckedViews<Tables, Views> = {
  readonly [Name in keyof Views]: Views[Name] extends (input: never) => infer Selected
    ? Selected extends PromiseLike<unknown>
      ? Mistake<"a view must not be async">
      : [Exclude<keyof Selected, keyof Tables>] extends [never]
        ? [UnknownOption<Selected[keyof Selected]>] extends [never]
          ? [LoneBoundIn<Selected[keyof Selected]>] extends [never]
            ? unknown
            : LoneBoundIn<Selected[keyof Selected]>
          : Mistake<"a selection has only the options index, prefix, start, end and key">
        : Mistake<"a view can select only declared tables">
    : unknown;
};

type LoneBoundIn<Options> = Options extends object
  ? unknown extends Prefixed<Options>
    ? never
    : Prefixed<Options>
  : never;

type UnknownOption<Options> = Options extends object
  ? Exclude<keyof Options, keyof SelectedRange<never> | "index">
  : never;

/** The types that are inferred from the views of a database. It is exported because declaration files name it. */
export type ViewTypes<Tables, Views> = unknown extends Views
  ? unknown
  : {
      readonly views: {
        readonly [Name in keyof Views]: Views[Name] extends (...input: infer Input) => infer Selected
          ? {
              readonly input: QueryInput<
                Input,
                "declare the type of the view's argument, as in (id: number) => ..."
              >;
              readonly tables: {
                readonly [Table in keyof Selected]: Table extends keyof Tables
                  ? readonly [KeyOf<Tables[Table]>, ReadonlyState<ValueOf<Tables[Table]>>]
                  : never;
              };
            }
          : never;
      };
    };
