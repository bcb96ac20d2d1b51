// Selects the headers that belong to the application, which a node copies when it forwards a call or its response.

/** Headers that describe one hop: its connection, its protocol, its framing, or this library's routing. */
const HOP_BY_HOP =
  /^(?:(?:connect|grpc|proxy|raft)-.*|content-(?:type|length|encoding)|accept(?:-encoding)?|connection|date|expect|host|http2-settings|keep-alive|te|trailer|transfer-encoding|upgrade|x-grpc-web)$/;

/** Returns the headers without those that only apply to one hop. */
export function endToEndHeaders(headers: Headers): [name: string, value: string][] {
  return [...headers].filter(([name]) => !HOP_BY_HOP.test(name));
}
