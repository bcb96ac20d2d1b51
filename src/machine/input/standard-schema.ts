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
  clone(): ZodSchema;
}

export function validatorOf(schema: StandardSchema): Validate {
  return isZodSchema(schema) ? zodValidator(schema) : (value) => schema["~standard"].validate(value);
}

/** A program may have replaced the standard method, which must then be called. A clone has zod's own. */
function isZodSchema(schema: StandardSchema): schema is ZodSchema {
  const clone: unknown = Reflect.get(schema, "clone");
  const run: unknown = Reflect.get(Object(Reflect.get(schema, "_zod")), "run");
  if (typeof clone !== "function" || typeof run !== "function") return false;
  const fresh: StandardSchema = clone.call(schema);
  return String(fresh["~standard"].validate) === String(schema["~standard"].validate);
}

/**
 * zod's standard method first tries a synchronous run, and drops the promise of an asynchronous check. If that check throws, the
 * rejection is unhandled and ends the process. `safeParseAsync` would make every schema asynchronous, so that commands could
 * overtake each other. This calls the function on which both are built.
 */
function zodValidator(schema: ZodSchema): Validate {
  // Only the public methods give issues their messages. A second parse could have another result, so this clone parses nothing.
  const reporter = schema.clone();
  reporter._zod.run = ({ value }) => value as ZodPayload;
  const report = reporter["~standard"].validate;
  return (value) => {
    const parsed = schema._zod.run({ value, issues: [] }, { async: true });
    return parsed instanceof Promise ? parsed.then(report) : report(parsed);
  };
}
