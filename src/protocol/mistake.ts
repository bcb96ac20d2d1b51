// Explains a mistake in a definition at compile time.

/** No value has this type. Unlike `never`, it makes the compiler's error say what is wrong. */
export type Mistake<Advice extends string> = { readonly [_ in Advice]: never };

/**
 * The constraint of a type parameter for `Defined`. Only an argument that has the option satisfies it. For any other, the compiler
 * falls back to the whole constraint, which `symbol` makes recognizable.
 */
export type Having<Name extends string> = { readonly [_ in Name]: unknown } | symbol;

/**
 * Lets an option that restricts a call be left out, but not be `undefined`, as in `{ prefix: session?.scope }`. The branch that is
 * never taken infers `Given` from the argument, and leaves the compiler's check for unknown options intact. In the callback
 * of a generic function, TypeScript 7.1 does not fall back to the constraint, so the last condition checks it again.
 */
export type Defined<Name extends string, Given> = symbol extends Given
  ? unknown
  : Given extends never
    ? Given
    : Given extends Having<Name>
      ? { readonly [_ in Name]: NonNullable<unknown> }
      : unknown;

type SeveralValues = readonly [unknown, unknown, ...unknown[]] | undefined;

/** The constraint of a type parameter for `Prefixed`. As with `Having`, only a range with a lone tuple bound satisfies it. */
export type LoneBound =
  | { readonly start: SeveralValues; readonly end?: never; readonly prefix?: never }
  | { readonly end: SeveralValues; readonly start?: never; readonly prefix?: never }
  | symbol;

/** Is a type error for a range such as `{ start: [tenant, time] }`, which also selects all later tenants. See `Defined`. */
export type Prefixed<Given> = symbol extends Given
  ? unknown
  : Given extends never
    ? Given
    : Given extends LoneBound
      ? PrefixFor<Given[keyof Given & ("start" | "end")]>
      : unknown;

/** A bound that is `any`, or always undefined, satisfies the constraint too. */
type PrefixFor<Bound> = [Bound] extends [undefined]
  ? unknown
  : Mistake<"a lone bound with several values needs a prefix, such as [tenant], or [] for all rows">;
