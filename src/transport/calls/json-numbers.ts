// JSON.parse rounds integers above 2^53, and Python and PHP send 64-bit ids as JSON numbers. Protobuf's JSON mapping accepts every number
// as a string too, so such numbers are quoted before they are parsed.

const LONG_NUMBER = /[\d.]{16}/;
const TOKEN = /\\.|"|-?\d[\d.eE+-]*/gs;

/** Returns the JSON text with quotes around each number that JSON.parse would round to another integer. */
export function quoteLargeNumbers(json: string): string {
  if (!LONG_NUMBER.test(json)) return json;
  let isInString = false;
  return json.replace(TOKEN, (token) => {
    if (token === '"') isInString = !isInString;
    const isLarge = !isInString && token.length >= 16 && Math.abs(Number(token)) > Number.MAX_SAFE_INTEGER;
    return isLarge ? `"${token}"` : token;
  });
}
