// The real folder of one replica's state machine. It exists only if the machine's factory asks for it.

import { existsSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { NodeId } from "../../raft/core/types.js";
import { fillFolder, type Image, readImage } from "../state-machine/folder-images.js";
import type { MachineContext } from "./machine-context.js";

export class MachineFolder {
  #root: string | undefined;
  #atCrash: Image | "absent" | "unreadable" | undefined;

  contextFor(id: NodeId, storage: Map<string, Uint8Array>): MachineContext {
    const path = (): string => this.#path();
    return {
      id,
      storage,
      get dir(): string {
        return path();
      },
    };
  }

  /** Remembers the files as `kill -9` would leave them now. */
  capture(): void {
    // A node that crashes again before its rollback has only the files that `close` has written.
    if (this.#root === undefined || this.#atCrash !== undefined) return;
    const dir = this.#path();
    this.#atCrash = existsSync(dir) ? (readImage(dir, undefined) ?? "unreadable") : "absent";
  }

  /** Undoes what the machine has written since `capture`. It must be closed. */
  rollBack(): void {
    const image = this.#atCrash;
    if (image === undefined) return;
    const dir = this.#path();
    if (image === "unreadable")
      throw new Error(
        `${dir} could not be copied at the crash: keep its files small, and do not write them all the time`,
      );
    this.#atCrash = undefined;
    rmSync(dir, { recursive: true, force: true });
    if (image === "absent") return;
    mkdirSync(dir);
    fillFolder(dir, image, dir);
  }

  remove(): void {
    if (this.#root !== undefined) rmSync(this.#root, { recursive: true, force: true });
    this.#root = undefined;
    this.#atCrash = undefined;
  }

  /** The machine must create the folder itself, as it must on a real node. */
  #path(): string {
    this.#root ??= mkdtempSync(join(tmpdir(), "raft-node-test-"));
    return join(this.#root, "state");
  }
}
