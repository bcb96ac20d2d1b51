// Suggests the closest known word for a mistyped one.

/** A word is not suggested if its edit distance exceeds this, or half of its length. */
const MAX_DISTANCE = 3;

/** Returns the known word with the smallest edit distance, or undefined if none is close. */
export function closestWord(word: string, known: readonly string[]): string | undefined {
  let nearest: { readonly word: string; readonly distance: number } | undefined;
  for (const candidate of known) {
    const distance = editDistance(word, candidate);
    if (distance < (nearest?.distance ?? MAX_DISTANCE + 1)) nearest = { word: candidate, distance };
  }
  return nearest !== undefined && 2 * nearest.distance <= nearest.word.length ? nearest.word : undefined;
}

export function editDistance(left: string, right: string): number {
  let previous = Array.from({ length: right.length + 1 }, (_, at) => at);
  for (let row = 1; row <= left.length; row += 1) {
    const current = [row];
    for (let column = 1; column <= right.length; column += 1) {
      const replaced = (previous[column - 1] ?? 0) + (left[row - 1] === right[column - 1] ? 0 : 1);
      current.push(Math.min(replaced, (previous[column] ?? 0) + 1, (current[column - 1] ?? 0) + 1));
    }
    previous = current;
  }
  return previous[right.length] ?? 0;
}
