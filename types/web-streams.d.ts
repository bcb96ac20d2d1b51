// The types of happy-dom, which Vitest also loads, use this name, which the types of Node 20 lack.

declare module "node:stream/web" {
  import type { UnderlyingSource } from "node:stream/web";

  export type UnderlyingDefaultSource<R> = UnderlyingSource<R>;
}
