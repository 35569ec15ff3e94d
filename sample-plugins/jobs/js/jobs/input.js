// Reads message bodies and settings.

import { Reject, config } from "oncue";
import * as z from "zod/mini";

export const text = z.string().check(z.minLength(1));

export const Order = z.object({ order: text, customer: text, amount: z.int().check(z.positive()) });

/**
 * Returns the body if it fits the schema, and rejects the message otherwise.
 * @template T
 * @param {z.ZodMiniType<T>} schema
 * @param {unknown} body
 * @returns {T}
 */
export function validate(schema, body) {
  const result = schema.safeParse(body);
  if (result.success) return result.data;
  throw new Reject(`the body is not valid: ${z.prettifyError(result.error)}`);
}

/**
 * Returns a setting. Call it while handling a message: a call at the top of a module would make
 * each instance evaluate all modules again.
 * @param {string} name
 * @returns {string}
 */
export function setting(name) {
  const value = config(name);
  if (value === undefined) throw new Error(`set ${name} under [process.config]`);
  return value;
}
