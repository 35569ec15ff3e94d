// Checks of values on their way to the host. The binding cuts, wraps or zeroes a number that does
// not fit, ignores a field that it does not know, and panics at a wrong type without naming it.
// Each check takes a value and its name, and returns what to pass on.

import { BINDS_BIGINT, toBinding } from "./integers.js";
import { show } from "./show.js";
import { TextEncoder, bytesOf } from "./text.js";

/** The most characters of a wrong value that an error quotes. */
const QUOTED = 60;

function refuse(value, name, wanted) {
  const shown = show(value).slice(0, QUOTED);
  const type = value === undefined || value === null ? "" : ` (${typeof value})`;
  throw new TypeError(`${name} must be ${wanted}, not ${shown}${type}`);
}

const integer = (least, most) => (value, name) =>
  (Number.isInteger(value) || typeof value === "bigint") && value >= least && value <= most
    ? Number(value)
    : refuse(value, name, `a whole number from ${least} to ${most}`);

export const priority = integer(0, 9);
const u8 = integer(0, 255);
const wide = (least) => (value, name) =>
  toBinding(integer(least, Number.MAX_SAFE_INTEGER)(value, name));
export const u64 = wide(0);
export const s64 = wide(Number.MIN_SAFE_INTEGER);

export function u32(value, name) {
  const checked = integer(0, 2 ** 32 - 1)(value, name);
  // The binding of version 0.4 takes the bits of a signed number.
  return BINDS_BIGINT ? checked : checked | 0;
}

export const milliseconds = (value, name) =>
  u64(typeof value === "number" ? Math.ceil(value) : value, name);

export const boolean = (value, name) =>
  typeof value === "boolean" ? value : refuse(value, name, "true or false");

export function string(value, name) {
  if (typeof value !== "string") refuse(value, name, "a string");
  return value.isWellFormed() ? value : refuse(value, name, "whole characters (see toWellFormed)");
}

/** Text is taken as UTF-8. */
export function bytes(value, name) {
  if (value instanceof Uint8Array) return value;
  if (typeof value === "string") return new TextEncoder().encode(value);
  if (Array.isArray(value)) return Uint8Array.from(value, (it) => u8(it, `a byte of ${name}`));
  const isBuffer = value instanceof ArrayBuffer || ArrayBuffer.isView(value);
  return isBuffer ? bytesOf(value) : refuse(value, name, "bytes or a string");
}

export function content(value, name) {
  if (value?.tag === "text") return { tag: "text", val: string(value.val, name) };
  if (value?.tag === "bytes") return { tag: "bytes", val: bytes(value.val, name) };
  return refuse(value, name, '{ tag: "text", val } or { tag: "bytes", val }');
}

export const optional = (check) => (value, name) =>
  value === undefined || value === null ? null : check(value, name);

export const pairs = (check) => (value, name) =>
  Array.isArray(value) && value.every((pair) => Array.isArray(pair) && pair.length === 2)
    ? value.map(([key, it]) => [string(key, `a name in ${name}`), check(it, `${name}.${key}`)])
    : refuse(value, name, "an array of [name, value] (see Object.entries)");

/** An object whose fields may all be left out. Those named in `ignored` are passed over. */
export function record(value, name, checks, ignored = []) {
  if (typeof (value ?? {}) !== "object") refuse(value, name, "an object");
  for (const key in value) {
    if (!Object.hasOwn(checks, key) && !ignored.includes(key)) {
      throw new TypeError(`"${key}" is not an option; use ${Object.keys(checks).join(", ")}`);
    }
  }
  const checked = {};
  for (const key in checks) {
    const field = value?.[key] ?? null;
    if (field !== null) checked[key] = checks[key](field, key);
  }
  return checked;
}
