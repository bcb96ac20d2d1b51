// Asks the hook `expose.authorize` whether a remote call may run. The hook is the application's code: it can be slow, throw, or
// forget a case. None of that may let a caller in, outlast the call's deadline, or make a client misjudge its earlier attempts.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import type { GroupId } from "../../../raft/core/types.js";
import { DEFAULT_CALL_BUDGET } from "../../../raft/routing/request.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { REASONS } from "../../../raft/runtime/outcomes.js";
import { credentialsOf } from "../../../rpc/calls/call-guard.js";
import { isLocalToken, type TokenTable } from "../../../server/services/access/access-tokens.js";
import { tokenOf } from "../../../server/services/access/authenticator.js";
import { lazyContextOf } from "../../../server/services/leader/lazy-call-context.js";
import type { LeaderCalls } from "../../../server/services/leader/leader-calls.js";
import { endsWithin } from "../../../util/delay.js";
import type { Logger } from "../../../util/logger.js";
import { abridged } from "../../../util/shown.js";
import { backgroundClock as clock } from "../../../util/system-clock.js";
import { tryAsync } from "../../../util/try-async.js";
import { type Fields, isObject } from "../../protocol/values/object-kinds.js";
import { findDroppedField, type InputParser } from "./dropped-fields.js";
import { copyWith, isRecord, sentInput, valueAt } from "./hook-fields.js";
import type { RemoteCall } from "./remote-call.js";
import { refusal } from "./remote-output.js";
import { SeenHeaders } from "./seen-headers.js";

const TYPE_NAME = "$typeName";
const MADE_UP = "raft-node checks whether a caller can set this field";
/** A hook may derive the names of fields from its caller's data. */
const MAX_KNOWN_FIELDS = 1_000;

/** What a caller wants to do. */
interface Action {
  readonly kind: RemoteCall["kind"] | "view" | "lease";
  readonly name: string;
  readonly input: unknown;
}

type CallOrigin = Omit<RemoteCall, keyof Action>;

type Call = Action & CallOrigin;

export type AuthorizeHook = (call: Call) => unknown;

/** The part of a group that the authorizer uses. */
export interface AuthorizingReplica {
  readonly groupId: GroupId;
  readonly calls: Pick<LeaderCalls, "own">;
  readonly logger: Logger;
  readonly tokens: () => Pick<TokenTable, "find"> | undefined;
}

export interface AllowedCall {
  readonly input: unknown;
  /** The time that the hook has left of the call's deadline. */
  readonly deadlineMs: number;
  readonly seenHeaders: Pick<SeenHeaders, "text">;
}

/** A hook may derive the names of fields from its caller's data. */
const MAX_NAME_LENGTH = 300;

export class Authorizer {
  readonly #overridableFields = new OverridableFields();
  /** The subjects whose slip was logged. */
  readonly #warned = new Set<string>();

  constructor(
    private readonly hook: AuthorizeHook,
    private readonly replica: AuthorizingReplica,
  ) {}

  /**
   * Authorizes a call with an input.
   * @param parser must keep the fields that the hook sets
   * @param decode decodes the input again, because the hook may change it in place. A denied call does not pay for that.
   * @throws ConnectError
   */
  async allow(
    action: Action,
    context: HandlerContext,
    parser?: InputParser,
    decode = (): { readonly value: unknown } => ({ value: action.input }),
  ): Promise<AllowedCall> {
    const subject = `${action.kind} ${action.name}`;
    const seenHeaders = new SeenHeaders(context.requestHeader);
    const headers = action.kind === "command" ? seenHeaders.watchedCopy() : context.requestHeader;
    const { verdicts, deadlineMs } = await this.#ask([action], context, headers, async (given, call) => {
      const verdict = given === true ? { input: action.input } : given;
      // A further field, as in `{ allow: false, input }`, suggests that the hook means something else.
      if (!isObject(verdict) || !("input" in verdict) || Object.keys(verdict).length !== 1)
        throw denied(`this caller may not ${action.kind === "lease" ? "use" : "run"} the ${subject}`);
      if (parser !== undefined)
        await this.#requireEffect(call, sentInput(decode().value, action.input), verdict.input, parser);
      return verdict.input;
    });
    return { input: verdicts[0], deadlineMs, seenHeaders };
  }

  /** Refuses the allowed input if a field of the hook would not restrict the caller. */
  async #requireEffect(call: Call, sent: unknown, allowed: unknown, parser: InputParser): Promise<void> {
    const subject = `${call.kind} ${call.name}`;
    const dropped = await findDroppedField(parser, sent, allowed);
    if (dropped !== undefined) {
      const remedy =
        "use the schema's name for the field, give it a type in the schema, or do not set it for this call";
      const why = `the schema of ${subject} ${dropped.verb} it: ${remedy}`;
      throw this.#slip(subject, dropped.path.join("."), why);
    }
    const askAgain = (input: unknown): unknown => this.hook({ ...call, input });
    const name = await this.#overridableFields.find(subject, { sent, given: call.input, allowed }, askAgain);
    if (name === undefined) return;
    const remedy = "put it after ...input, or make it a default in the schema";
    throw this.#slip(subject, name, `a caller of ${subject} can replace it: ${remedy}`);
  }

  #slip(subject: string, field: string, why: string): ConnectError {
    const problem = `expose.authorize has set the field ${abridged(field, MAX_NAME_LENGTH)}, but ${why}`;
    if (!this.#warned.has(subject)) this.replica.logger.warn({ call: subject, needsAction: true }, problem);
    this.#warned.add(subject);
    return denied(problem);
  }

  /** Returns those tables whose changes the caller may follow. @throws ConnectError if there are none */
  async allowedTables(tables: ReadonlySet<string>, context: HandlerContext): Promise<ReadonlySet<string>> {
    const actions = [...tables].map((name): Action => ({ kind: "changes", name, input: undefined }));
    // A hook that returns `{ input }` wants to restrict its caller, but a feed would show every row.
    const { verdicts } = await this.#ask(
      actions,
      context,
      context.requestHeader,
      (result) => result === true,
    );
    const allowed = [...tables].filter((_, at) => verdicts[at]);
    if (allowed.length === 0) throw denied("this caller may not follow the changes of any table");
    return new Set(allowed);
  }

  /** @param interpret gets each result of the hook, and shares its deadline */
  #ask<Verdict>(
    actions: readonly Action[],
    context: HandlerContext,
    headers: Headers,
    interpret: (result: unknown, call: Call) => Verdict | Promise<Verdict>,
  ): Promise<{ readonly verdicts: readonly Verdict[]; readonly deadlineMs: number }> {
    const { replica } = this;
    return replica.calls.own(context, async ({ deadlineMs: limitMs = 0 }) => {
      const startedMs = clock.nowMs();
      const caller = this.#callerOf(context.requestHeader);
      const origin: CallOrigin = { caller, headers, group: replica.groupId };
      const asked = actions.map(async (action) => {
        const call = { ...origin, ...action };
        return interpret(await this.#verdictOf(call), call);
      });
      const settled = Promise.allSettled(asked);
      const hasDecided = await endsWithin(clock, limitMs, settled);
      const deadlineMs = startedMs + limitMs - clock.nowMs();
      if (hasDecided && deadlineMs > 0) return { verdicts: await Promise.all(asked), deadlineMs };
      // The hook still holds the request. If that did not count, callers with short deadlines could fill the node's memory.
      lazyContextOf(context)?.keepChargedUntil?.(
        endsWithin(clock, DEFAULT_CALL_BUDGET.maxDeadlineMs, settled),
      );
      const problem = `expose.authorize did not decide within ${Math.round(limitMs)} ms`;
      throw new RaftNodeError("deadlineExceeded", problem, { outcome: "notApplied" });
    });
  }

  #verdictOf(call: Call): Promise<unknown> {
    const { hook, replica } = this;
    return tryAsync(() => hook(call)).catch((error: unknown) => {
      if (error instanceof ConnectError) throw refusal(error);
      // The hook's own query has failed, as on a node that stops. That says nothing about the caller, who may try another node.
      if (error instanceof RaftNodeError && REASONS[error.code].retry !== "never")
        throw new RaftNodeError(error.code, `a call in expose.authorize failed: ${error.message}`, {
          cause: error,
          outcome: "notApplied",
        });
      replica.logger.error(
        { call: `${call.kind} ${call.name}`, error },
        "expose.authorize threw, so the call was refused",
      );
      throw denied("expose.authorize failed, and the log of a node has the reason");
    });
  }

  #callerOf(headers: Headers): CallOrigin["caller"] {
    const tokens = this.replica.tokens();
    const token = tokenIn(headers);
    if (tokens === undefined || token === undefined || isLocalToken(token)) return undefined;
    const entry = tokens.find(token);
    if (entry === undefined)
      throw refusal(new ConnectError("the token has been revoked", Code.Unauthenticated));
    return { name: entry.name, roles: [...entry.roles] };
  }
}

export function tokenIn(headers: Headers): string | undefined {
  return tokenOf({ authorization: credentialsOf(headers.get("authorization"), headers.get("token")) });
}

export function denied(problem: string): ConnectError {
  return refusal(new ConnectError(problem, Code.PermissionDenied));
}

type Path = readonly string[];

/** Runs the hook with another input, and returns its result. */
type AskAgain = (input: unknown) => unknown;

/** An object that the hook has built in the place of one of its caller's. */
interface Rebuilt {
  readonly path: Path;
  readonly sent: Fields;
  readonly allowed: Fields;
}

/**
 * Notices a hook that writes `{ tenant, ...input }`, where a caller's tenant would replace its own. The order of the fields clears most
 * correct hooks. Any other is asked again, as if the caller had sent that field, so that already an honest call fails.
 */
class OverridableFields {
  /** Whether a caller's value replaces the hook's, by the subject and the path of the field. */
  readonly #isOverridable = new Map<string, boolean>();

  /** Resolves with a field of the hook's input that a caller can set. @param given the object that the hook has received */
  async find(
    subject: string,
    { sent = {}, given, allowed }: Record<"sent" | "given" | "allowed", unknown>,
    askAgain: AskAgain,
  ): Promise<string | undefined> {
    // An input that the hook has changed in place was not spread, but its fields may have been.
    const objects = rebuiltObjects(sent, allowed, []).filter((object) => object.allowed !== given);
    const keyOf = (path: Path): string => `${subject} ${path.join(".")}`;
    const early = objects.flatMap(earlyFields);
    const room = MAX_KNOWN_FIELDS - this.#isOverridable.size;
    const untried = early
      .filter((path) => isShort(path) && !this.#isOverridable.has(keyOf(path)))
      .slice(0, room);
    // Other calls do not wait for the result, because the hook may hang.
    for (const path of untried) this.#isOverridable.set(keyOf(path), false);
    for (const path of await spreadAmong(untried, sent, askAgain)) this.#isOverridable.set(keyOf(path), true);
    const suspects = [...early, ...objects.flatMap(unchangedFields)];
    return suspects.find((path) => this.#isOverridable.get(keyOf(path)))?.join(".");
  }
}

function isShort(path: Path): boolean {
  return path.join(".").length <= MAX_NAME_LENGTH;
}

/** The first item of an array stands for all. */
function rebuiltObjects(sent: unknown, allowed: unknown, path: Path): Rebuilt[] {
  if (sent === allowed || !isObject(sent) || !isShort(path)) return [];
  if (Array.isArray(sent) && Array.isArray(allowed))
    return rebuiltObjects(sent[0], allowed[0], [...path, "0"]);
  if (!isRecord(sent) || !isRecord(allowed)) return [];
  const inner = Object.keys(sent).flatMap((name) =>
    rebuiltObjects(sent[name], allowed[name], [...path, name]),
  );
  return [{ path, sent, allowed }, ...inner];
}

/** Returns the hook's fields that may stand before a spread of the input. An empty input leaves no trace of where it was spread. */
function earlyFields({ path, sent, allowed }: Rebuilt): Path[] {
  const names = Object.keys(allowed);
  // A protobuf message begins with the name of its type, and has the fields that its caller has omitted too.
  if (Object.keys(sent)[0] === TYPE_NAME && names.includes(TYPE_NAME))
    return names.slice(0, names.indexOf(TYPE_NAME)).map((name) => [...path, name]);
  const values = new Set(Object.values(sent));
  const end = values.size === 0 ? names.length : names.findLastIndex((name) => Object.hasOwn(sent, name));
  // A field with a value of the caller was only renamed, and an undefined one restricts nobody.
  const isOfHook = (name: string): boolean =>
    !Object.hasOwn(sent, name) && allowed[name] !== undefined && !values.has(allowed[name]);
  return names
    .slice(0, Math.max(0, end))
    .filter(isOfHook)
    .map((name) => [...path, name]);
}

function unchangedFields({ path, sent, allowed }: Rebuilt): Path[] {
  return Object.keys(sent)
    .filter((name) => allowed[name] === sent[name])
    .map((name) => [...path, name]);
}

/** A spread lets even `undefined` through, unlike a default that the hook grants on purpose, as in `input.limit ?? 50`. */
async function spreadAmong(paths: readonly Path[], sent: unknown, askAgain: AskAgain): Promise<Path[]> {
  const replaceable = await passingAmong(paths, MADE_UP, sent, askAgain);
  return passingAmong(replaceable, undefined, sent, askAgain);
}

/** Returns the fields in which the hook allows a caller's `value`. A hook that refuses the value has checked it. */
async function passingAmong(
  paths: readonly Path[],
  value: unknown,
  sent: unknown,
  askAgain: AskAgain,
): Promise<Path[]> {
  const input = paths.length === 0 ? undefined : copyWith(sent, paths, () => value);
  if (input === undefined) return [];
  const verdict = await tryAsync(() => askAgain(input)).catch(() => undefined);
  const allowed = valueAt(verdict, ["input"]);
  return paths.filter((path) => isObject(allowed) && valueAt(allowed, path) === value);
}
