// Random numbers. Each one is drawn from the host, so that a replay notices a version that draws
// more of them.

import { getRandomBytes } from "wasi:random/random@0.2.12";
import { toBinding } from "./integers.js";
import { needInstance } from "./snapshot.js";
import { bytesOf } from "./text.js";

function getRandomValues<T extends ArrayBufferView>(array: T): T {
  needInstance();
  if (array instanceof Float32Array || array instanceof Float64Array) {
    throw new DOMException("getRandomValues needs an array of integers", "TypeMismatchError");
  }
  bytesOf(array).set(getRandomBytes(toBinding(array.byteLength)));
  return array;
}

function randomUUID(): string {
  const bytes = getRandomValues(new Uint8Array(16));
  bytes[6] = 0x40 | (bytes[6] & 0x0f);
  bytes[8] = 0x80 | (bytes[8] & 0x3f);
  const digits = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

const drawn = new Uint32Array(2);
Math.random = function random(): number {
  getRandomValues(drawn);
  return ((drawn[1] >>> 11) * 2 ** 32 + drawn[0]) / 2 ** 53;
};

export const crypto = { getRandomValues, randomUUID };
Object.assign(globalThis, { crypto });
