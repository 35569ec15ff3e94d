// How dates and times are written in US English. A combination of fields that has no pattern here
// is refused, because a guess could differ from what Node and browsers print.

import type { Offset } from "./zones.ts";

export type Options = Intl.DateTimeFormatOptions;

export const MONTHS =
  "January February March April May June July August September October November December";
export const WEEKDAYS = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";

/** Abbreviations that US English uses, with the offset in hours that they have there. */
const ZONE_NAMES: Record<string, [number, string]> = {
  UTC: [0, "Coordinated Universal Time"],
  GMT: [0, "Greenwich Mean Time"],
  AST: [-4, "Atlantic Standard Time"],
  ADT: [-3, "Atlantic Daylight Time"],
  EST: [-5, "Eastern Standard Time"],
  EDT: [-4, "Eastern Daylight Time"],
  CST: [-6, "Central Standard Time"],
  CDT: [-5, "Central Daylight Time"],
  MST: [-7, "Mountain Standard Time"],
  MDT: [-6, "Mountain Daylight Time"],
  PST: [-8, "Pacific Standard Time"],
  PDT: [-7, "Pacific Daylight Time"],
  AKST: [-9, "Alaska Standard Time"],
  AKDT: [-8, "Alaska Daylight Time"],
  HST: [-10, "Hawaii-Aleutian Standard Time"],
};

export function unsupported(what: string): never {
  throw new RangeError(`Intl has no ${what} here; format the text yourself, or use a polyfill`);
}

/** Throws unless a list of locales is empty or begins with US English. */
export function requireEnglish(locales: unknown): void {
  const first = Array.isArray(locales) ? locales[0] : locales;
  if (first !== undefined && !/^(en|en-US|default)$/i.test(String(first))) {
    unsupported(`locales other than en-US, such as "${first}",`);
  }
}

export const twoDigits = (value: number): string => String(value % 100).padStart(2, "0");

export function zoneName({ seconds, abbreviation }: Offset, style: string): string {
  const [usual, name] = ZONE_NAMES[abbreviation] ?? [];
  const hasName = usual !== undefined && usual * 3600 === seconds;
  if (hasName && style === "short") return abbreviation;
  if (hasName && style === "long") return String(name);
  const size = Math.abs(seconds);
  const parts = [Math.floor(size / 3600), Math.floor(size / 60) % 60, size % 60].map(twoDigits);
  const text = `GMT${seconds < 0 ? "-" : "+"}${parts.join(":")}`.replace(/:00$/, "");
  // A zone without a known name is written as its offset, as the standard specifies.
  return style.startsWith("long") ? text : text.replace(/(?<=[+-])0|:00$/g, "");
}

/** Patterns for the date, keyed by the fields that are present. */
const WITH_NUMERIC_MONTH: Record<string, string> = {
  "": "",
  weekday: "{weekday}",
  year: "{year}",
  month: "{month}",
  day: "{day}",
  "year month": "{month}/{year}",
  "month day": "{month}/{day}",
  "year month day": "{month}/{day}/{year}",
  "weekday month day": "{weekday}, {month}/{day}",
  "weekday year month day": "{weekday}, {month}/{day}/{year}",
};
const WITH_NAMED_MONTH: Record<string, string> = {
  month: "{month}",
  "year month": "{month} {year}",
  "month day": "{month} {day}",
  "year month day": "{month} {day}, {year}",
  "weekday month day": "{weekday}, {month} {day}",
  "weekday year month day": "{weekday}, {month} {day}, {year}",
};
const TIMES: Record<string, string> = {
  "": "",
  hour: "{hour}",
  "hour minute": "{hour}:{minute}",
  "hour minute second": "{hour}:{minute}:{second}",
  "hour minute second fractionalSecondDigits": "{hour}:{minute}:{second}.{fractionalSecond}",
};

function choose(patterns: Record<string, string>, fields: string, options: Options): string {
  const present = fields.split(" ").filter((name) => Reflect.get(options, name) !== undefined);
  return patterns[present.join(" ")] ?? unsupported(`pattern for only ${present.join(", ")}`);
}

/** Returns a pattern in which the types of parts are in braces. */
export function patternFor(options: Options): string {
  const isNamed = /narrow|short|long/.test(options.month ?? "");
  const dates = isNamed ? WITH_NAMED_MONTH : WITH_NUMERIC_MONTH;
  let date = choose(dates, "weekday year month day", options);
  if (options.era) date += options.year ? " {era}" : unsupported("pattern for an era alone");
  let time = choose(TIMES, "hour minute second fractionalSecondDigits", options);
  if (time === "{hour}" && !options.hour12 && (date === "{weekday}" || options.timeZoneName)) {
    unsupported("pattern for these fields without minute");
  }
  if (options.hour12) time += " {dayPeriod}";
  if (options.timeZoneName) time += time ? " {timeZoneName}" : "{timeZoneName}";
  if (!date || !time) return date + time;
  const isPlainTime = !options.timeZoneName && !options.fractionalSecondDigits;
  if (date === "{weekday}" && isPlainTime) return `${date} ${time}`;
  return date + (options.month === "long" ? " at " : ", ") + time;
}
