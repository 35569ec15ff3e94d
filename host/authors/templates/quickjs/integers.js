// 64-bit integers cross the binding as numbers in componentize-qjs 0.4, and as bigint from 0.5.
// Handlers and the kit use numbers with either version.

/** bundle.js defines `ONCUE_BINDING` as the version of componentize-qjs. */
export const BINDS_BIGINT = !ONCUE_BINDING.startsWith("0.4.");

/**
 * Converts a whole number to what the binding takes for a u64 or an s64.
 * @type {(value: number) => number | bigint}
 */
export const toBinding = BINDS_BIGINT ? BigInt : Number;

/**
 * Replaces each bigint in a result of the binding with a number, in records and lists too.
 * @param {any} value
 * @returns {any}
 */
export function fromBinding(value) {
  if (typeof value !== "object") return typeof value === "bigint" ? Number(value) : value;
  if (BINDS_BIGINT && (Array.isArray(value) || value?.constructor === Object)) {
    for (const key of Object.keys(value)) value[key] = fromBinding(value[key]);
  }
  return value;
}
