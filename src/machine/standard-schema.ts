// Calls the schemas of validation libraries such as zod and valibot.

/** The part of the Standard Schema interface (https://standardschema.dev) that is used here. */
export interface StandardSchema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly version: 1;
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

export type Validation<Output> =
  | { readonly value: Output; readonly issues?: undefined | null }
  | { readonly issues: readonly Issue[] };

export interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

type Validate = StandardSchema["~standard"]["validate"];

interface ZodPayload {
  readonly value: unknown;
  readonly issues: readonly unknown[];
}

/** The parts of a schema of zod 4 that are used here. */
interface ZodSchema extends StandardSchema {
  readonly _zod: {
    run(payload: ZodPayload, context: { readonly async: true }): ZodPayload | Promise<ZodPayload>;
  };
  safeParseAsync(
    value: unknown,
  ): Promise<{ readonly data?: unknown; readonly error?: { readonly issues: readonly Issue[] } }>;
}

export function validatorOf(schema: StandardSchema): Validate {
  return isZodSchema(schema) ? zodValidator(schema) : (value) => schema["~standard"].validate(value);
}

function isZodSchema(schema: StandardSchema): schema is ZodSchema {
  const internals: unknown = Reflect.get(schema, "_zod");
  return typeof Reflect.get(Object(internals), "run") === "function" && "safeParseAsync" in schema;
}

/**
 * zod's standard method first tries a synchronous run, and drops the promise of an asynchronous check. If that check throws, the
 * rejection is unhandled and ends the process. `safeParseAsync` alone would make every schema asynchronous, so that commands could
 * overtake each other. This calls the function on which both are built. Only they give issues their messages, so an invalid
 * input is parsed again.
 */
function zodValidator(schema: ZodSchema): Validate {
  return (value) => {
    const parsed = schema._zod.run({ value, issues: [] }, { async: true });
    if (!(parsed instanceof Promise))
      return parsed.issues.length === 0 ? { value: parsed.value } : schema["~standard"].validate(value);
    return parsed.then(async (result): Promise<Validation<unknown>> => {
      if (result.issues.length === 0) return { value: result.value };
      const { data, error } = await schema.safeParseAsync(value);
      return error === undefined ? { value: data } : { issues: error.issues };
    });
  };
}
