// A real hash deliberately takes a fifth of a second. Each hash records its own cost, so a node verifies a cheap one like any
// other.

import { scryptSync } from "node:crypto";

export function cheapHash(password: string): string {
  const salt = Buffer.from("salt");
  const hash = scryptSync(password, salt, 32, { N: 2, r: 1, p: 1 });
  return ["scrypt", 2, 1, 1, salt.toString("base64url"), hash.toString("base64url")].join("$");
}
