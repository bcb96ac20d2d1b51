// Colours output if the terminal supports it and NO_COLOR is not set.

const CODES = { red: 31, green: 32, yellow: 33, dim: 2, bold: 1 } as const;

export type Colour = keyof typeof CODES;

/** Returns the text in a colour, or unchanged if colours are off. */
export type Paint = (colour: Colour, text: string) => string;

export interface ColourScreen {
  readonly isTTY?: boolean;
  /** Takes TERM, NO_COLOR and related variables into account. */
  hasColors?(): boolean;
}

export function paintFor(screen: ColourScreen): Paint {
  if (screen.isTTY !== true || screen.hasColors?.() !== true) return (_colour, text) => text;
  return (colour, text) => `\u001b[${CODES[colour]}m${text}\u001b[0m`;
}
