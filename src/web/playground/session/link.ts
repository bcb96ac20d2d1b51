// Compresses stories into URL-safe text for links.

/** Far more than browsers and messengers can carry. Also limits how much a small link can expand to. */
const MAX_TEXT_BYTES = 1_000_000;

/** @throws Error if {@link unpack} would refuse the text */
export async function pack(text: string): Promise<string> {
  const bytes = new TextEncoder().encode(text);
  if (bytes.length > MAX_TEXT_BYTES) throw new StoryTooLarge();
  const packed = await through(bytes, new CompressionStream("deflate-raw"));
  // Convert byte by byte, because a long story has more bytes than a function can take as arguments.
  return btoa(Array.from(packed, (byte) => String.fromCodePoint(byte)).join(""))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}

/** @throws Error if the input was not produced by {@link pack} */
export async function unpack(packed: string): Promise<string> {
  try {
    const letters = atob(packed.replaceAll("-", "+").replaceAll("_", "/"));
    const bytes = Uint8Array.from(letters, (letter) => letter.codePointAt(0) ?? 0);
    return new TextDecoder().decode(await through(bytes, new DecompressionStream("deflate-raw")));
  } catch (error) {
    if (error instanceof StoryTooLarge) throw error;
    throw new Error("the link contains no complete story: it may have been truncated", {
      cause: error,
    });
  }
}

class StoryTooLarge extends Error {
  override readonly name = "StoryTooLarge";
  constructor() {
    super(`a story has at most ${MAX_TEXT_BYTES} bytes`);
  }
}

async function through(
  bytes: Uint8Array<ArrayBuffer>,
  stream: CompressionStream | DecompressionStream,
): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  const reader = new Blob([bytes]).stream().pipeThrough(stream).getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    size += next.value.length;
    if (size > MAX_TEXT_BYTES) throw new StoryTooLarge();
    chunks.push(next.value);
  }
  const joined = new Uint8Array(size);
  let at = 0;
  for (const chunk of chunks) {
    joined.set(chunk, at);
    at += chunk.length;
  }
  return joined;
}
