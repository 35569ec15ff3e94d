// Calculates in a time zone with luxon.

import { DateTime } from "luxon";
import { Reject } from "oncue";
import * as z from "zod/mini";
import { text, validate } from "./input.js";

const Body = z.object({ time: text, zone: text });

/**
 * Returns nine o'clock on the next day in the given zone.
 * @param {unknown} body
 */
export function nextMorning(body) {
  const { time, zone } = validate(Body, body);
  const local = DateTime.fromISO(time, { zone });
  if (!local.isValid) throw new Reject(String(local.invalidExplanation));
  const morning = local.plus({ days: 1 }).startOf("day").set({ hour: 9 });
  return { time: morning.toISO(), text: morning.toLocaleString(DateTime.DATETIME_FULL) };
}
