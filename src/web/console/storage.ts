// Wraps the browser's storage. If it is disabled or full, values are kept in memory until the page is closed.

type Place = "sessionStorage" | "localStorage";

const remembered = new Map<string, string>();

export function readKept(place: Place, name: string): string | undefined {
  try {
    return globalThis[place].getItem(name) ?? remembered.get(place + name);
  } catch {
    return remembered.get(place + name);
  }
}

/** @param value undefined removes the item */
export function keep(place: Place, name: string, value: string | undefined): void {
  remembered.delete(place + name);
  try {
    if (value === undefined) globalThis[place].removeItem(name);
    else globalThis[place].setItem(name, value);
  } catch {
    if (value !== undefined) remembered.set(place + name, value);
  }
}
