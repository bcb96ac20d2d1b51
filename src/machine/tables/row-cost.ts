// What a row's text costs of a command's budget. Every replica must count the same, so a change would need a new format. The counts
// are upper estimates, since strings may contain commas and brackets too.

const STEPS_PER_ENCODED_OBJECT = 10;
/** An estimate of the memory of one decoded object. */
const DECODED_OBJECT_BYTES = 64;
/** Beyond this length, a native search for each character is faster than one pass in JavaScript. */
const MAX_SHORT_LENGTH = 128;

const COMMA = 0x2c;
const BRACKET = 0x5b;
const BRACE = 0x7b;

export function stepsToEncode(text: string): number {
  return weigh(text, 1, STEPS_PER_ENCODED_OBJECT);
}

export function bytesToDecode(text: string): number {
  return text.length + weigh(text, 0, DECODED_OBJECT_BYTES);
}

function weigh(text: string, perComma: number, perObject: number): number {
  if (text.length > MAX_SHORT_LENGTH)
    return (perComma && perComma * count(text, ",")) + perObject * (count(text, "{") + count(text, "["));
  let weight = 0;
  for (let at = 0; at < text.length; at += 1) {
    const code = text.charCodeAt(at);
    if (code === COMMA) weight += perComma;
    else if (code === BRACE || code === BRACKET) weight += perObject;
  }
  return weight;
}

function count(text: string, character: string): number {
  let found = 0;
  for (let at = text.indexOf(character); at >= 0; at = text.indexOf(character, at + 1)) found += 1;
  return found;
}
