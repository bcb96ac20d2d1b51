// The option `expose`: the commands, queries, views, leases and tables that a node serves to other programs.

import type { DescMessage } from "@bufbuild/protobuf";
import { plainOptions } from "../../../raft/core/plain-options.js";
import { invalid } from "../../../raft/runtime/errors.js";
import { EXPOSE_OPTION_NAMES } from "../../../server/process/exposed-limit.js";
import { shown } from "../../../util/shown.js";
import { requireKnownOptions } from "../../../util/unknown-option.js";
import { type InputCodec, type InputSchema, inputCodec, isInputSchema } from "../../input/input.js";
import type { StandardSchema } from "../../input/standard-schema.js";
import type { Machine } from "../../machine.js";
import { isObject } from "../../protocol/values/object-kinds.js";
import type { InputOfView, ViewsOf } from "../../protocol/views/view-types.js";
import type { AuthorizeHook } from "./authorizer.js";
import type { InputParser } from "./dropped-fields.js";
import type { Authorization, RemoteCall, TableName } from "./remote-call.js";

/** What a node serves to `connectDatabase`, `raft-node call` and other clients of `DatabaseService`. They reach no other data. */
export interface ExposeConfig<M extends Machine = Machine> {
  /** The names of the commands. Default: none. */
  readonly commands?: readonly (keyof M["types"]["commands"])[] | undefined;
  /** The queries by name, each with the schema of its argument, as in `{ seat: { input: z.number() }, count: {} }`. Default: none. */
  readonly queries?:
    | { readonly [Name in keyof M["types"]["queries"]]?: ExposedQuery<M["types"]["queries"][Name]> }
    | undefined;
  /** The views of a database by name, each with the schema of its input, as in `{ ofBroker: { input: z.number() } }`. Default: none. */
  readonly views?:
    | {
        readonly [Name in keyof ViewsOf<M>]?: ExposedQuery<
          (state: never, input: InputOfView<ViewsOf<M>[Name]>) => unknown
        >;
      }
    | undefined;
  /** The tables whose leases remote callers may renew and release. An epoch is no secret, so check the key in `authorize`. Default: none. */
  readonly leases?: readonly LeaseName<M["types"]>[] | undefined;
  /**
   * The tables of a database whose rows the change feed shows, as in `{ tables: ["seats"], rowsOnly: true }`. `rowsOnly` is required
   * if commands are listed too: with `false`, every reader also sees their inputs and results. Default: none.
   */
  readonly changes?:
    | readonly TableName<M["types"]>[]
    | { readonly tables: readonly TableName<M["types"]>[]; readonly rowsOnly?: boolean | undefined }
    | undefined;
  /**
   * Decides each remote call of a listed name, after the token's role has been checked and before the schema runs. Return `true` to
   * allow the call, or `{ input }` to allow it with that input. Anything else refuses it with `PermissionDenied`. The hook may be
   * asynchronous, and may throw a `ConnectError`. A feed asks it for each table, and needs `true`. Open feeds and views ask it again
   * at least once a minute. Default: all calls are allowed.
   */
  readonly authorize?: Hooks<M>["authorize"] | undefined;
  /**
   * Runs a remote command, query or view without the fields that its schema does not declare, even if a newer client relies on one.
   * Default: such a call is refused.
   */
  readonly dropsUnknownFields?: boolean | undefined;
}

/** The parameter of a method is bivariant, so the options of one machine remain assignable to `ExposeConfig`. */
interface Hooks<M extends Machine> {
  authorize(call: RemoteCall<M>): Authorization | PromiseLike<Authorization>;
}

type LeaseName<Types> = Types extends { readonly leases: infer Keys } ? keyof Keys & string : string;

type ExposedQuery<Query> = Query extends (state: never, ...input: infer Input) => unknown
  ? undefined extends Input[0]
    ? { readonly input?: SchemaOf<Input[0]> | undefined }
    : { readonly input: SchemaOf<Input[0]> }
  : never;

/** A parameter without a type is inferred as `never`. */
type SchemaOf<Value> = [Value] extends [never] ? InputSchema : DescMessage | StandardSchema<unknown, Value>;

/** How a query's argument is validated. */
export interface QuerySchema {
  readonly schema: InputCodec;
  readonly message?: DescMessage | undefined;
}

/** A checked `expose`. Callers choose the names, so they are looked up only in maps and sets. */
export interface Exposure {
  readonly commands: ReadonlyMap<string, InputParser>;
  /** A query without a schema takes no argument. */
  readonly queries: ReadonlyMap<string, QuerySchema | undefined>;
  readonly views: Exposure["queries"];
  readonly leases: ReadonlySet<string>;
  readonly tables: ReadonlySet<string>;
  readonly rowsOnly: boolean;
  readonly dropsUnknownFields: boolean;
  readonly authorize: AuthorizeHook | undefined;
}

const CHANGES_EXAMPLE = '{ tables: ["seats"], rowsOnly: true }';
const EXAMPLE = `{ commands: ["book"], queries: { seats: {} }, changes: ${CHANGES_EXAMPLE} }`;

/** @throws RaftNodeError `invalidArgument` if the options have a hook beside `expose`, and none inside it */
export function refuseStrayHook(options: object, inherited?: unknown): void {
  const { expose = inherited, authorize } = Object(options);
  const hasOwnHook = expose !== inherited && Object(expose).authorize !== undefined;
  if (typeof authorize === "function" && isObject(expose) && !hasOwnHook)
    throw invalid("authorize is not an option, and would allow every listed call: move it into expose");
}

/** Gives the `expose` of a group the hook of its host's, unless it has one. */
export function withInheritedHook(expose: unknown, ofHost: unknown): unknown {
  const { authorize } = Object(ofHost);
  if (typeof authorize !== "function" || !isObject(expose) || Reflect.get(expose, "authorize") !== undefined)
    return expose;
  return { ...plainOptions(expose, EXPOSE_OPTION_NAMES), authorize: authorize.bind(ofHost) };
}

/** @throws RaftNodeError `invalidArgument` */
export function checkExposure(expose: unknown, machine: Machine): Exposure {
  const options = optionsOf(expose, "expose", EXPOSE_OPTION_NAMES, EXAMPLE);
  const { commands = [], queries = {}, views = {}, leases = [], changes = [], authorize } = options;
  if (authorize !== undefined && typeof authorize !== "function")
    throw invalid(`expose.authorize must be a function, but is ${shown(authorize)}`);
  const { dropsUnknownFields = false } = options;
  if (typeof dropsUnknownFields !== "boolean")
    throw invalid(`expose.dropsUnknownFields must be true or false, but is ${shown(dropsUnknownFields)}`);
  const tables = machine.isDatabase ? (machine.storage.tables ?? []) : [];
  const commandNames = namesOf(
    commands,
    "expose.commands",
    "command of the machine",
    machine.commands.keys(),
  );
  return {
    commands: new Map([...machine.commands].filter(([name]) => commandNames.has(name))),
    queries: schemasOf(queries, "expose.queries", "query", machine.queries.keys()),
    views: schemasOf(views, "expose.views", "view", machine.storage.database?.views?.keys() ?? []),
    leases: namesOf(
      leases,
      "expose.leases",
      "table of leases",
      machine.storage.database?.leases?.keys() ?? [],
    ),
    ...checkChanges(changes, tables, commandNames.size > 0),
    dropsUnknownFields,
    authorize: authorize?.bind(expose),
  };
}

/** With commands, `rowsOnly` has no default: `false` leaks, and `true` would silently take the inputs from readers that store them. */
function checkChanges(
  changes: unknown,
  declared: Iterable<string>,
  hasCommands: boolean,
): Pick<Exposure, "tables" | "rowsOnly"> {
  const path = "expose.changes";
  const isList = Array.isArray(changes);
  const given = isList
    ? { tables: changes }
    : optionsOf(changes, path, ["tables", "rowsOnly"], CHANGES_EXAMPLE);
  const tables = namesOf(given["tables"], isList ? path : `${path}.tables`, "table of a database", declared);
  const { rowsOnly = hasCommands && tables.size > 0 ? undefined : true } = given;
  if (typeof rowsOnly === "boolean") return { tables, rowsOnly };
  throw invalid(
    `${path}.rowsOnly must be true or false, but is ${shown(rowsOnly)}: write ${CHANGES_EXAMPLE}. With false, every reader ` +
      "also sees the inputs and results of other callers' commands",
  );
}

function schemasOf(
  listed: unknown,
  path: string,
  kind: string,
  declared: Iterable<string>,
): Exposure["queries"] {
  if (!isObject(listed) || Array.isArray(listed))
    throw invalid(
      `${path} must give each ${kind}'s schema, as in { seat: { input: z.number() }, count: {} }, but is ${shown(listed)}`,
    );
  namesOf(Object.keys(listed), path, `${kind} of the machine`, declared);
  return new Map(
    Object.entries(listed).map(([name, options]) => [name, schemaOf(options, `${path}.${name}`, kind, name)]),
  );
}

function schemaOf(query: unknown, path: string, kind: string, name: string): QuerySchema | undefined {
  const example = `{ input: z.number() }, or {} for a ${kind} without an argument`;
  if (isInputSchema(query)) throw invalid(`${path} is a schema: write { input: SCHEMA }`);
  const { input } = optionsOf(query, path, ["input"], example);
  if (input === undefined) return undefined;
  if (!isInputSchema(input))
    throw invalid(`${path}.input must be a protobuf message schema or a Standard Schema, such as z.number()`);
  return { schema: inputCodec(name, input), message: "~standard" in input ? undefined : input };
}

function optionsOf(
  value: unknown,
  path: string,
  names: readonly string[],
  example: string,
): Readonly<Record<string, unknown>> {
  if (!isObject(value) || Array.isArray(value))
    throw invalid(`${path} must be an object such as ${example}, but is ${shown(value)}`);
  const options = { ...plainOptions(value, names) };
  requireKnownOptions(options, { names, owner: path, path: `${path}.` }, invalid);
  return options;
}

function namesOf(value: unknown, path: string, kind: string, declared: Iterable<string>): Set<string> {
  if (!Array.isArray(value)) throw invalid(`${path} must be a list of names, but is ${shown(value)}`);
  const known = [...declared];
  for (const name of value) {
    if (!known.includes(name))
      throw invalid(`${path} has ${shown(name)}, which is no ${kind}: the choices are ${shown(known)}`);
  }
  return new Set(value);
}
