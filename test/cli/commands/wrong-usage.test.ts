// Invalid command lines exit with status 2 and an explanation before any node is called.

import { afterEach, expect, test, vi } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";

afterEach(() => {
  vi.restoreAllMocks();
});

const CONFLICT = /cannot be used with option/;
const ONE_SELECTION = /give either a prefix, or --from and --to/;
const ONE_WATCHED = /give either --key, or a prefix/;
const INVALID_KEY = /is invalid.*put variables in quotes/;
const INVALID_ADDRESS = /is invalid.*127\.0\.0\.1:7001/;
const INVALID_ID = /A node id/;

/** `''` stands for an empty argument, such as a quoted empty variable. */
const MISTAKES: Readonly<Record<string, RegExp>> = {
  get: /missing required argument 'key'/,
  "get k --colour": /unknown option '--colour'/,
  "get k l": /too many arguments/,
  "put k": /either as an argument or with --file/,
  "put k two words": /too many arguments(?!.*words)/,
  "put k v --if-absent --if-mod-revision 7": CONFLICT,
  delete: /specify what to delete/,
  "delete --prefix": /specify the prefix,/,
  "delete --prefix ''": /the prefix is empty: pass --all/,
  "delete --all a": /takes no key/,
  "delete --prefix --in-parts": /specify the prefix,/,
  "delete k --from a": ONE_SELECTION,
  "delete --prefix k --to b": ONE_SELECTION,
  "delete --from b --to ''": /--to is empty: omit it/,
  "delete --from '' --to b": /--from is empty: omit it/,
  "delete --from --to b": INVALID_KEY,
  "delete --prefix k --if-mod-revision 7": CONFLICT,
  "delete --from a --if-mod-revision 7": CONFLICT,
  "delete --to b --if-mod-revision 7": CONFLICT,
  "delete --prefix k --if-unchanged-since 7 --in-parts": CONFLICT,
  "delete k --if-unchanged-since 7": /are for ranges/,
  "delete k --if-unchanged-since 0": /are for ranges/,
  "delete k --in-parts": /are for ranges/,
  "range k --from ''": ONE_SELECTION,
  "range '' --from a": ONE_SELECTION,
  "range --from a --to --endpoints=h:1": INVALID_KEY,
  "range --from -e": INVALID_KEY,
  "watch --key --previous": INVALID_KEY,
  "watch --key k jobs/": ONE_WATCHED,
  "watch --key k --from a": ONE_WATCHED,
  "watch --key k --to a": ONE_WATCHED,
  "watch jobs/ --to a": ONE_SELECTION,
  txn: /--then, --else or both/,
  "lease keep five": /A lease id/,
  "lease revoke 0": /A lease id/,
  "lock jobs": /missing required argument 'command'/,
  "leader transfer 0": INVALID_ID,
  "member add 0 h:4": INVALID_ID,
  "member add 4 h": INVALID_ADDRESS,
  "member promote 0": INVALID_ID,
  "member remove 0": INVALID_ID,
  "member update 0 h:4": INVALID_ID,
  "member update 4 h": INVALID_ADDRESS,
  "member set 1,two": INVALID_ID,
  "member set 1 --learners 2,": INVALID_ID,
  "member init 1=h:1 2": /id=host:port/,
  "member init 1=h:1,2=h:2": /one id=host:port/,
  "member replace 0 --with 4=h:4": INVALID_ID,
  "member replace 3": /required option '--with/,
  "member replace 3 --with 4": /id=host:port/,
  "token login me": /required option '--password-file/,
};

test.each(Object.entries(MISTAKES))("%s", async (line, message) => {
  const asked = callInMemory(() => undefined);
  const args = line.split(" ").map((word) => (word === "''" ? "" : word));
  const { status, lines, notes } = await runInProcess(...args, "-e", "h:1", "--deadline-ms", "1", "--json");
  expect({ status, lines, asked }, notes).toEqual({ status: ExitStatus.usage, lines: [], asked: [] });
  expect(JSON.parse(notes)).toEqual({ error: { reason: "usage", message: expect.stringMatching(message) } });
});

/** The following commands work on files and call no node. */
const RESTORE = { "--data": "node", "--id": "1", "--cluster-id": "new", "--members": "1=h:1" };

test.each(Object.keys(RESTORE))("snapshot restore requires %s", async (missing) => {
  const options = Object.entries(RESTORE).filter(([flag]) => flag !== missing);
  expect(await runInProcess("snapshot", "restore", "no/backup", ...options.flat())).toMatchObject({
    status: ExitStatus.usage,
    notes: expect.stringContaining(`required option '${missing}`),
  });
});

test.each([
  [["no/backup", "--id", "1"], "cannot be used with"],
  [["no/backup", "--members", "1=h:1"], "cannot be used with"],
  [["--group", "7=no/backup"], "cannot be used with"],
  [["."], "a backup of many groups"],
])("snapshot restore rejects --advertise together with %s", async (args, problem) => {
  const flags = ["--data", "node", "--cluster-id", "new", "--advertise", "h:1"];
  expect(await runInProcess("snapshot", "restore", ...args, ...flags)).toMatchObject({
    status: ExitStatus.usage,
    notes: expect.stringContaining(problem),
  });
});

test("recover rejects --address together with --members", async () => {
  expect(await runInProcess("recover", "no/folder", "--address", "h:1", "--members", "1=h:2")).toMatchObject({
    status: ExitStatus.usage,
    notes: expect.stringMatching(CONFLICT),
  });
});
