// Keeps each test file, and the processes that it starts, out of the real home folder.

import { afterAll } from "vitest";
import { useTemporaryHome } from "../scripts/temporary-home.mjs";

afterAll(useTemporaryHome());
