// Replays commands recorded by earlier versions, and compares the results and the final store. Members are upgraded one by one,
// so every version must produce the same outcome, even where it could do better. To change a command's behaviour, add a command
// format (see kv-formats.ts) and leave the old ones unchanged. Then `RECORD_COMMANDS=format-N` records the new one.

import { createHash } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { gunzipSync, gzipSync } from "node:zlib";
import { fromBinary, toBinary, toJson } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { KvCommandSchema, KvRecordSchema } from "../../../../src/gen/records/store_pb.js";
import { encodeAllowFormat } from "../../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../../src/store/kv/kv-formats.js";
import { isDesktopFile } from "../../../../src/util/desktop-files.js";
import { encodeRandom, randomCommand } from "../random-commands.js";
import { memoryStore } from "../support.js";

const FOLDER = new URL("../../old-versions/commands/", import.meta.url);
const STORES = 40;
const COMMANDS = 50;

/** The recording of one store, with commands and results in base64. */
interface Recording {
  readonly commands: readonly string[];
  readonly answers: readonly string[];
  /** A hash of everything that a snapshot would contain. */
  readonly digest: string;
}

const base64 = (bytes: Uint8Array | undefined) => Buffer.from(bytes ?? []).toString("base64");

function newStore() {
  const { state, records, apply } = memoryStore();
  const digest = () => {
    const { revision, recordCount, commandFormat, compactedRevision, sessions, leases, auth } = state;
    const numbers = [revision, recordCount, commandFormat, compactedRevision, sessions.forgottenRevision];
    const metadata = [...sessions.takeDirty(), ...leases.takeDirty()].map(
      ({ kind, id, body }) => `${kind} ${base64(id)} ${base64(body)}`,
    );
    const entries = [...records].map(
      ([key, record]) => `${JSON.stringify(key)} ${base64(toBinary(KvRecordSchema, record))}`,
    );
    const all = [...numbers.map(String), base64(auth.encoded), ...metadata.sort(), ...entries.sort()];
    return createHash("sha256").update(all.join("\n")).digest("hex");
  };
  return { apply, digest };
}

async function record(name: string): Promise<void> {
  const script = fc.array(randomCommand, { minLength: COMMANDS, maxLength: COMMANDS, size: "max" });
  const scripts = await fc.sample(script, { seed: 1, numRuns: STORES });
  const recordings = scripts.map((random, at): Recording => {
    const { apply, digest } = newStore();
    // Every other store stays on the first format, as if older members were still present.
    const formats = at % 2 === 0 ? [encodeAllowFormat(NEWEST_COMMAND_FORMAT)] : [];
    const commands = [...formats, ...random.map((command) => encodeRandom(command))];
    const answers = commands.map((command) => base64(apply(command)));
    return { commands: commands.map(base64), answers, digest: digest() };
  });
  writeFileSync(new URL(`${name}.json.gz`, FOLDER), gzipSync(JSON.stringify(recordings), { level: 9 }));
}

const recordTo = process.env["RECORD_COMMANDS"];
if (recordTo !== undefined) await record(recordTo);

test.each(readdirSync(fileURLToPath(FOLDER)).filter((name) => !isDesktopFile(name)))(
  "recorded commands give the same results and state: %s",
  (name) => {
    const recordings: readonly Recording[] = JSON.parse(
      gunzipSync(readFileSync(new URL(name, FOLDER))).toString(),
    );
    expect(recordings.length).toBeGreaterThan(0);
    for (const { commands, answers, digest } of recordings) {
      const store = newStore();
      for (const [at, command] of commands.entries()) {
        const data = Buffer.from(command, "base64");
        const result = base64(store.apply(data));
        if (result === answers[at]) continue;
        const shown = toJson(KvCommandSchema, fromBinary(KvCommandSchema, data));
        expect([at, shown, result]).toEqual([at, shown, answers[at]]);
      }
      expect(store.digest()).toBe(digest);
    }
  },
);
