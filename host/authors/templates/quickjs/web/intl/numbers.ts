// Formats numbers as `toLocaleString` does for US English without options.

import { requireEnglish, unsupported } from "./english.ts";

/** Rounds to thousandths. Like Node, this rounds the shortest decimal form, with halves going up. */
function thousandths(value: number | bigint): bigint {
  const [mantissa = "", exponent = "0"] = String(value).split("e");
  const [whole = "", fraction = ""] = mantissa.split(".");
  const digits = BigInt(whole + fraction);
  const shift = Number(exponent) + 3 - fraction.length;
  const scale = 10n ** BigInt(Math.abs(shift));
  return shift >= 0 ? digits * scale : (digits + scale / 2n) / scale;
}

export function formatNumber(this: number | bigint, locales?: unknown, options?: unknown): string {
  requireEnglish(locales);
  if (options !== undefined) unsupported("options for numbers");
  const value = this.valueOf();
  if (Number.isNaN(value)) return "NaN";
  const sign = value < 0 || Object.is(value, -0) ? "-" : "";
  const magnitude = sign === "" ? value : -value;
  if (magnitude === Infinity) return `${sign}∞`;
  const digits = String(thousandths(magnitude)).padStart(4, "0");
  const whole = digits.slice(0, -3).replace(/\B(?=(\d{3})+$)/g, ",");
  return sign + whole + `.${digits.slice(-3)}`.replace(/\.?0+$/, "");
}
