// etcd's Auth service: the store's users, roles and logins. If the node has access tokens, a token's name is also a user, and the
// token is both its password and its auth token.

import type { DescMessage, DescMethodUnary, MessageShape } from "@bufbuild/protobuf";
import { Code, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import { Auth, type AuthenticateRequest, type AuthenticateResponse } from "../../gen/etcd/rpc_pb.js";
import type { AuthCommand } from "../../gen/records/store_pb.js";
import { invalid, refuseIf } from "../../raft/runtime/errors.js";
import { connectionKey } from "../../rpc/connection.js";
import { callUnary } from "../../rpc/dialing/unary.js";
import type { AuthorizedOptions } from "../../server/services/leader/current-rules.js";
import { FORWARDED_HEADER } from "../../server/services/leader/forwarding.js";
import { SerialQueue } from "../../util/serial-queue.js";
import { TaskQueue } from "../../util/task-queue.js";
import { authRevisionOf } from "../kv/commands/command-caller.js";
import { encodeAuthChange } from "../kv/commands/kv-command.js";
import { formatWith } from "../kv/kv-formats.js";
import { AUTH_PROBLEMS, ROOT } from "../kv/metadata/auth.js";
import { LoginKey } from "../users/logins.js";
import { Passwords } from "../users/passwords.js";
import { etcdError, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

type Change = AuthCommand["change"];

/** Concurrent logins per address. More than one, because most logins take no longer than the trip to the leader. */
const MAX_LOGINS = 4;
const MAX_WAITING_LOGINS = 1_000;

export function etcdAuth(parts: EtcdParts): ServiceImpl<typeof Auth> {
  const { node, machine, calls, writer, tokens, reauthorize, identify } = parts;
  const { auth } = machine;
  const passwords = new Passwords();
  /**
   * The leader serves addresses in turn, and all logins forwarded by one node share its address. So each node forwards only a few
   * per client address.
   */
  const logins = new CallerLimit(MAX_LOGINS, MAX_WAITING_LOGINS, () =>
    etcdError("etcdserver: too many requests", Code.ResourceExhausted, "inboxFull"),
  );
  let loginKey = new LoginKey(Date.now());
  /** Set while a new login key is being replicated. */
  let keyChange: Promise<void> | undefined;
  /** Changes are proposed one at a time, because each one outdates the authorization of those in flight. */
  const proposals = new SerialQueue();

  const header = () => etcdHeader(parts, machine.revision);
  const propose = (change: Change, call: AuthorizedOptions) =>
    writer.propose(encodeAuthChange(change), { ...call, essential: true }, formatWith("authChanges"));

  const changes =
    <I extends DescMessage>(
      method: DescMethodUnary<I, DescMessage>,
      changeOf: (request: MessageShape<I>, context: HandlerContext) => Change | Promise<Change>,
    ) =>
    (request: MessageShape<I>, context: HandlerContext) =>
      withEtcdErrors(async () => {
        await calls.write(context, {
          here: async (call) => {
            const change = await changeOf(request, context);
            // Passwords are hashed one at a time, so seconds may have passed. A caller who was deleted meanwhile must not change
            // anything.
            await node.readIndex(call);
            await proposals.add(() => {
              reauthorize(context, request);
              refuseIf(auth.spaceProblem(change));
              return propose(change, {
                ...call,
                authorized: { context, rulesRevision: authRevisionOf(auth) },
              });
            });
          },
          there: async (transport, call) => void (await callUnary(transport, method, request, call)),
        });
        return { header: header() };
      });

  const reads = <T>(context: HandlerContext, respond: () => T) =>
    withEtcdErrors(() => calls.read(context, {}, () => ({ header: header(), ...respond() })));

  /** Returns the fields that replace the password in the log. */
  const hashed = async (password: string, context: HandlerContext) => {
    if (password === "") throw invalid("the password is empty: specify one");
    return { password: "", hashedPassword: await passwords.hash(password, addressOf(context)) };
  };

  /** Refuses to enable authentication if no administrator could then log in. */
  const requireAdministrator = (context: HandlerContext): void => {
    const admins = auth.state.users.filter(({ roles }) => roles.includes(ROOT));
    // A missing root user gets etcd's error when the command is applied.
    if (tokens() !== undefined || !admins.some(({ name }) => name === ROOT)) return;
    const { certificateUser } = identify(context);
    if (admins.some(({ name, passwordHash }) => passwordHash !== "" || name === certificateUser)) return;
    throw etcdError(
      "this would lock you out, because no user with the role root has a password: set one (user passwd root), " +
        "or start the nodes with --tls-cert-users and use the client certificate of such a user",
      Code.FailedPrecondition,
    );
  };

  const changeKey = async () => {
    // Never reuse an old key, because the tokens that it signed would become valid again.
    loginKey = new LoginKey(Date.now());
    // Uses its own deadline, because several logins may be waiting for it.
    await propose({ case: "addLoginKey", value: loginKey.record }, {});
  };

  /** Returns a key that every node knows. The store keeps only a few, so a new key per login would soon invalidate earlier logins. */
  const currentKey = async (): Promise<LoginKey> => {
    if (!loginKey.serves(auth.state, Date.now())) {
      keyChange ??= changeKey().finally(() => {
        keyChange = undefined;
      });
      await keyChange;
    }
    return loginKey;
  };

  const login = async ({ name, password }: AuthenticateRequest, caller: string): Promise<string> => {
    if (!auth.state.enabled) throw tokens() === undefined ? notEnabled() : wrongPassword();
    // Read the user first. If it changes during the password check, the token must not be valid for the changed user.
    const user = auth.user(name);
    const isValid = await passwords.verify(password, user?.passwordHash, name, caller);
    if (!isValid || user === undefined) throw wrongPassword();
    return (await currentKey()).sign(user, Date.now());
  };

  return {
    authenticate: (request, context) =>
      withEtcdErrors(async () => {
        const { name, password } = request;
        const own = tokens();
        if (own?.find(password)?.name === name) return { header: header(), token: password };
        const caller = addressOf(context);
        const authenticate = () =>
          calls.write<Pick<AuthenticateResponse, "token">>(context, {
            here: async () => ({ token: await login(request, caller) }),
            there: (transport, call) => callUnary(transport, Auth.method.authenticate, request, call),
          });
        const isLimited = !context.requestHeader.has(FORWARDED_HEADER);
        const { token } = await (isLimited ? logins.run(caller, authenticate) : authenticate());
        // The client uses the token at once, so this node must first catch up with the leader's view of the user.
        await calls.own(context, (call) => node.readIndex(call));
        return { header: header(), token };
      }),
    authStatus: (_, context) =>
      reads(context, () => ({
        enabled: auth.state.enabled || tokens() !== undefined,
        authRevision: auth.state.revision,
      })),
    authEnable: changes(Auth.method.authEnable, (value, context) => {
      requireAdministrator(context);
      return { case: "enable", value };
    }),
    authDisable: changes(Auth.method.authDisable, (value) => ({ case: "disable", value })),

    userAdd: changes(Auth.method.userAdd, async (request, context) => {
      const hasNoPassword = request.options?.noPassword === true;
      const credentials = hasNoPassword
        ? { password: "", hashedPassword: "" }
        : await hashed(request.password, context);
      return { case: "userAdd", value: { ...request, ...credentials } };
    }),
    userChangePassword: changes(Auth.method.userChangePassword, async (request, context) => ({
      case: "userChangePassword",
      value: { ...request, ...(await hashed(request.password, context)) },
    })),
    userDelete: changes(Auth.method.userDelete, (value) => ({ case: "userDelete", value })),
    userGrantRole: changes(Auth.method.userGrantRole, (value) => ({ case: "userGrantRole", value })),
    userRevokeRole: changes(Auth.method.userRevokeRole, (value) => ({ case: "userRevokeRole", value })),
    userList: (_, context) => reads(context, () => ({ users: auth.state.users.map(({ name }) => name) })),
    userGet: ({ name }, context) =>
      reads(context, () => ({ roles: found(auth.user(name), "userNotFound").roles })),

    roleAdd: changes(Auth.method.roleAdd, (value) => ({ case: "roleAdd", value })),
    roleDelete: changes(Auth.method.roleDelete, (value) => ({ case: "roleDelete", value })),
    roleGrantPermission: changes(Auth.method.roleGrantPermission, (value) => ({
      case: "roleGrantPermission",
      value,
    })),
    roleRevokePermission: changes(Auth.method.roleRevokePermission, (value) => ({
      case: "roleRevokePermission",
      value,
    })),
    roleList: (_, context) => reads(context, () => ({ roles: auth.state.roles.map(({ name }) => name) })),
    roleGet: ({ role }, context) =>
      reads(context, () => ({
        perm: found(
          auth.state.roles.find(({ name }) => name === role),
          "roleNotFound",
        ).permissions,
      })),
  };
}

/** Returns the address of the client, or of the node that forwarded the call. */
function addressOf({ values }: HandlerContext): string {
  return values.get(connectionKey).remoteAddress;
}

function found<T>(item: T | undefined, problem: "userNotFound" | "roleNotFound"): T {
  if (item !== undefined) return item;
  throw invalid(AUTH_PROBLEMS[problem]);
}

function notEnabled() {
  return etcdError("etcdserver: authentication is not enabled", Code.FailedPrecondition);
}

function wrongPassword() {
  return etcdError("etcdserver: authentication failed, invalid user ID or password", Code.InvalidArgument);
}

/** Limits the tasks in flight per caller and queues the rest, so that one busy caller does not delay the others. */
export class CallerLimit {
  /** A caller has a queue only while it has tasks. */
  readonly #queues = new Map<string, TaskQueue>();

  /**
   * @param maxInFlight the maximum number of tasks in flight per caller
   * @param maxWaiting the maximum number of queued tasks per caller
   */
  constructor(
    private readonly maxInFlight: number,
    private readonly maxWaiting: number,
    private readonly refusal: () => Error,
  ) {}

  /** Runs `work` when the caller has capacity. Rejects with `refusal()` if the caller's queue is full. */
  async run<T>(name: string, work: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(name) ?? this.#createQueue(name);
    if (queue.size >= this.maxWaiting) throw this.refusal();
    return queue.add(work);
  }

  #createQueue(name: string): TaskQueue {
    const queue = new TaskQueue(this.maxInFlight);
    queue.addEventListener("idle", () => this.#queues.delete(name));
    this.#queues.set(name, queue);
    return queue;
  }
}
