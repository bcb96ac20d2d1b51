// Explains a mistake in a definition at compile time.

/** No value has this type. Unlike `never`, it makes the compiler's error say what is wrong. */
export type Mistake<Advice extends string> = { readonly [_ in Advice]: never };
