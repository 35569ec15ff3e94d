// structuredClone, from a polyfill.

import { deserialize, serialize } from "@ungap/structured-clone";

function structuredClone(value: unknown, options?: StructuredSerializeOptions): unknown {
  if (options?.transfer?.length) throw new TypeError("structuredClone cannot transfer here");
  return deserialize(serialize(value));
}

Object.assign(globalThis, { structuredClone });
