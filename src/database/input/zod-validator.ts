// Runs a schema of zod 4, in any of its editions. zod's standard method first tries a synchronous run, and drops the promise of an
// asynchronous check. If that check throws, the rejection is unhandled and ends the process. `safeParseAsync` would make every schema
// asynchronous, so that commands could overtake each other. This file calls the function on which both are built, and falls
// back to the standard method if a version of zod works differently.

import type { StandardSchema, Validate } from "./standard-schema.js";

interface Payload {
  readonly value: unknown;
  readonly issues: readonly unknown[];
}

/** If `async` is undefined, zod waits only for callbacks that return a promise. The transforms of zod/mini refuse one instead. */
interface Context {
  async: true | undefined;
}

/** The definition of a schema or a check. Its other properties include the nested schemas. */
interface Definition extends Record<string, unknown> {
  transform?: (value: unknown, payload: Payload) => unknown;
}

type Run = (payload: Payload, context: Context) => Payload | Promise<Payload>;

interface Part {
  readonly _zod: {
    readonly def: Definition;
    readonly innerType?: unknown;
    readonly check?: (payload: Payload) => unknown;
    readonly run?: Run;
    /** The names of its classes. */
    readonly traits?: ReadonlySet<string>;
  };
}

interface ZodSchema extends StandardSchema {
  readonly _zod: Part["_zod"] & { run: Run };
  clone(): ZodSchema;
}

interface Visit {
  readonly depth: number;
  readonly parents: Part[];
}

/** A lazy schema or a getter can create new parts without end. zod keeps them, and a long chain of them overflows its stack. */
const MAX_DEPTH = 24;
const MAX_PARTS = 10_000;

/** Several schemas may share a part. */
const guardedParts = new WeakSet<object>();
/** The innermost guarded run on the call stack. */
let currentRun: { readonly context: Context; hasReturned: boolean } | undefined;

export function isZodSchema(schema: StandardSchema): schema is ZodSchema {
  return isPart(schema) && typeof Reflect.get(schema._zod, "run") === "function";
}

export function zodValidator(schema: ZodSchema): Validate {
  const standard: Validate = (value) => schema["~standard"].validate(value);
  // A recursive schema may refer to names that are not defined until the first call.
  let validate: Validate | undefined;
  return (value) => {
    try {
      validate ??= singleRunValidator(schema) ?? standard;
    } catch {
      // The choice is not kept, because the exception may have come from a lazy schema that works later.
      return standard(value);
    }
    return validate(value);
  };
}

/** Returns undefined if the standard method is enough, or if zod's internals are not as expected. They may also make it throw. */
function singleRunValidator(schema: ZodSchema): Validate | undefined {
  const parts = partsWithCallbacks(schema);
  // The standard method is several times faster, because only a synchronous run uses zod's compiled code.
  if (parts.length === 0) return undefined;
  for (const part of parts.filter(({ _zod }) => !guardedParts.has(_zod))) {
    guardedParts.add(part._zod);
    if (mayReturnPromise(part)) guardCheck(part);
    guardRun(part);
  }
  // A wrapper may share its definition with the schema that it wraps.
  const transforms = [...new Set(parts.filter(isMiniTransform).map(({ _zod }) => _zod.def))];
  const report = reporterOf(schema);
  if (report === undefined || !transforms.every(canWatch)) return undefined;
  return (value) => {
    const parsed = parse(schema, value, transforms);
    return parsed instanceof Promise ? parsed.then(report) : report(parsed);
  };
}

/**
 * zod starts all checks of a value at once, but awaits them one by one, and none after the first has thrown. The guard keeps their
 * rejections from being unhandled, and the parse still fails. It stays in place, because a check can start at any later time.
 */
function guardCheck({ _zod: internals }: Part): void {
  const { check } = internals;
  if (typeof check !== "function") return;
  Reflect.set(internals, "check", (...args: unknown[]): unknown => {
    const owner = currentRun;
    const result: unknown = Reflect.apply(check, internals, args);
    return result instanceof Promise ? guardedPromise(result, owner) : result;
  });
}

/** A run that throws drops the promises that it has derived from this one. They are out of reach, so this one then stays pending. */
function guardedPromise<T>(promise: Promise<T>, owner: typeof currentRun): Promise<T> {
  const guarded = promise.catch((error: unknown) =>
    owner?.hasReturned === false ? new Promise<never>(() => {}) : Promise.reject(error),
  );
  guarded.catch(() => {});
  return guarded;
}

/** A union drops the promises of its options once one matches, and an object or an array those of its parts if one throws. */
function guardRun({ _zod: internals }: Part): void {
  const { run } = internals;
  if (typeof run !== "function") return;
  const guarded: Run = (payload, context) => {
    const parent = currentRun;
    currentRun = { context, hasReturned: false };
    try {
      const result = run.call(internals, payload, context);
      currentRun.hasReturned = true;
      if (!(result instanceof Promise)) return result;
      // Without `async`, a union would prefer a later option that is synchronous.
      context.async ??= true;
      return guardedPromise(result, parent?.context === context ? parent : undefined);
    } finally {
      currentRun = parent;
    }
  };
  // zod's compiler finds the uncompiled function through a property of `run`.
  Reflect.set(internals, "run", Object.assign(guarded, run));
}

/** Only the public methods give issues their messages. A second parse could have another result, so the reporter parses nothing. */
function reporterOf(schema: ZodSchema): Validate | undefined {
  const clone = schema.clone();
  const { validate } = clone["~standard"];
  // A program may have replaced the standard method, which must then be called. A clone has zod's own.
  if (clone._zod === schema._zod || String(validate) !== String(schema["~standard"].validate))
    return undefined;
  clone._zod.run = ({ value }) => value as Payload;
  const probe: Payload = { value: Symbol(), issues: [] };
  const report = validate(probe);
  if (report instanceof Promise) report.catch(() => {});
  return "value" in report && report.value === probe.value ? validate : undefined;
}

/**
 * With `async`, every transform of zod/mini would return a promise, so it is then only set once a callback has really returned one.
 * Other schemas get it at once, because without it, `z.compile` tries a synchronous run too.
 */
function parse(
  schema: ZodSchema,
  value: unknown,
  transforms: readonly Definition[],
): Payload | Promise<Payload> {
  const context: Context = { async: transforms.length === 0 ? true : undefined };
  const restorers = transforms.map((definition) => watchTransform(definition, context));
  try {
    return schema._zod.run({ value, issues: [] }, context);
  } finally {
    // Whatever runs from now on has already waited.
    context.async = true;
    for (const restore of restorers) restore();
  }
}

function canWatch(definition: Definition): boolean {
  return Object.getOwnPropertyDescriptor(definition, "transform")?.writable === true;
}

/** @returns a function that gives the program's schema its own transform back */
function watchTransform(definition: Definition, context: Context): () => void {
  const { transform } = definition;
  Reflect.set(definition, "transform", (value: unknown, payload: Payload): unknown => {
    const output = transform?.call(definition, value, payload);
    if (typeof Reflect.get(Object(output), "then") === "function") context.async = true;
    return output;
  });
  return () => Reflect.set(definition, "transform", transform);
}

function mayReturnPromise({ _zod: { def } }: Part): boolean {
  const isOwnFormat =
    def["check"] === "string_format" && def["fn"] !== undefined && def["pattern"] === undefined;
  return def["type"] === "promise" || def["check"] === "custom" || def.transform !== undefined || isOwnFormat;
}

function isMiniTransform({ _zod: { def, traits } }: Part): boolean {
  return def["type"] === "transform" && traits?.has("ZodTransform") !== true;
}

/** Returns the parts that contain a callback, or may do so. A guard slows a part down, also where the program uses it itself. */
function partsWithCallbacks(schema: Part): readonly Part[] {
  const visits = new Map<Part, Visit>([[schema, { depth: 0, parents: [] }]]);
  const found = new Set<Part>();
  for (const [part, { depth }] of visits) {
    const isBeyondLimit = depth >= MAX_DEPTH || visits.size >= MAX_PARTS;
    if (isBeyondLimit || mayReturnPromise(part)) found.add(part);
    if (isBeyondLimit) continue;
    for (const child of childrenOf(part)) {
      const visit = visits.get(child) ?? { depth: depth + 1, parents: [] };
      visit.parents.push(part);
      visits.set(child, visit);
    }
  }
  for (const part of found) for (const parent of visits.get(part)?.parents ?? []) found.add(parent);
  return [...found];
}

function childrenOf({ _zod: { def, innerType } }: Part): Part[] {
  // Reading `defaultValue` would call the program's function for defaults.
  const properties = Object.keys(def).map((name) => (name === "defaultValue" ? undefined : def[name]));
  return [innerType, ...properties.flat(), ...Object.values(def["shape"] ?? {})].filter(isPart);
}

function isPart(value: unknown): value is Part {
  return Reflect.get(Object(Reflect.get(Object(value), "_zod")), "def") !== undefined;
}
