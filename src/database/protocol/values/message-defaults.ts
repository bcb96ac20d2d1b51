// A protobuf message of proto2 or of an edition inherits the defaults of its unset fields, but plain data has no prototypes.

import { isMessage } from "@bufbuild/protobuf";

/** Returns such a message as a plain object in which every field reads the same, and any other object as it is. */
export function withOwnDefaults(value: object): object {
  const prototype: object | null = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null || !isMessage(value)) return value;
  return Object.hasOwn(prototype, "constructor") ? value : { ...prototype, ...value };
}

/** Like `withOwnDefaults`, but a message that occurs twice gives the same object. */
export function sharingOwnDefaults(): (value: object) => object {
  const converted = new Map<object, object>();
  return (value) => {
    const plain = converted.get(value) ?? withOwnDefaults(value);
    if (plain !== value) converted.set(value, plain);
    return plain;
  };
}
