// What a row's text costs of a command's budget. Every replica must count the same, so a change would need a new format. The counts
// are upper estimates, since strings may contain commas and brackets too.

const STEPS_PER_ENCODED_OBJECT = 10;
/** An estimate of the memory of one decoded object. */
const DECODED_OBJECT_BYTES = 64;

export function stepsToEncode(text: string): number {
  return count(text, ",") + STEPS_PER_ENCODED_OBJECT * objectsIn(text);
}

export function bytesToDecode(text: string): number {
  return text.length + DECODED_OBJECT_BYTES * objectsIn(text);
}

function objectsIn(text: string): number {
  return count(text, "{") + count(text, "[");
}

/** A native search for each character is several times faster than one pass in JavaScript, also in a short row. */
function count(text: string, character: string): number {
  let found = 0;
  for (let at = text.indexOf(character); at >= 0; at = text.indexOf(character, at + 1)) found += 1;
  return found;
}
