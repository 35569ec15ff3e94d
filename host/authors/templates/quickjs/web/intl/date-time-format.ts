// Intl.DateTimeFormat for all time zones, in US English. Date libraries read a zone's offset from
// its output.

import type { Options } from "./english.ts";
import { MONTHS, WEEKDAYS, patternFor, requireEnglish } from "./english.ts";
import { twoDigits, unsupported, zoneName } from "./english.ts";
import { type Zone, zoneNamed } from "./zones.ts";

const NAMES = ["narrow", "short", "long"];
const NUMBERS = ["numeric", "2-digit"];
const STYLES = ["full", "long", "medium", "short"];

/** US English with an hour cycle, as in "en-u-hc-h23", which temporal-polyfill uses. */
const HOUR_CYCLE_TAG = /^en(?:-US)?-u-hc-(h11|h12|h23|h24)$/i;

/** The options that are supported, with their values. */
const VALUES: Record<string, unknown[]> = {
  calendar: ["gregory"],
  numberingSystem: ["latn"],
  hourCycle: ["h11", "h12", "h23", "h24"],
  weekday: NAMES,
  era: NAMES,
  year: NUMBERS,
  month: [...NUMBERS, ...NAMES],
  day: NUMBERS,
  dayPeriod: [],
  hour: NUMBERS,
  minute: NUMBERS,
  second: NUMBERS,
  fractionalSecondDigits: [1, 2, 3],
  timeZoneName: ["short", "long", "shortOffset", "longOffset"],
  dateStyle: STYLES,
  timeStyle: STYLES,
};

export const OPTIONS = [...Object.keys(VALUES), "hour12", "timeZone"] as (keyof Options)[];

export const DATE: Options = { year: "numeric", month: "numeric", day: "numeric" };
export const TIME: Options = { hour: "numeric", minute: "2-digit", second: "2-digit" };

const DATE_STYLES: Record<string, Options> = {
  full: { ...DATE, month: "long", weekday: "long" },
  long: { ...DATE, month: "long" },
  medium: { ...DATE, month: "short" },
  short: { ...DATE, year: "2-digit" },
};
const TIME_STYLES: Record<string, Options> = {
  full: { ...TIME, timeZoneName: "long" },
  long: { ...TIME, timeZoneName: "short" },
  medium: TIME,
  short: { hour: "numeric", minute: "2-digit" },
};

export const hasDate = (it: Options): boolean =>
  Boolean(it.weekday ?? it.year ?? it.month ?? it.day ?? it.dateStyle);
export const hasTime = (it: Options): boolean =>
  Boolean(it.hour ?? it.minute ?? it.second ?? it.fractionalSecondDigits ?? it.timeStyle);

/** Returns the fields to show, with the defaults and the styles applied. */
function resolve(given: Options, localeCycle: Options["hourCycle"] = "h12"): Options {
  const checked: Options = {};
  for (const [name, values] of Object.entries(VALUES)) {
    const value = Reflect.get(given, name);
    if (value === undefined) continue;
    if (!values.includes(value)) unsupported(`${name} "${value}"`);
    Reflect.set(checked, name, value);
  }
  const { hourCycle: asked = localeCycle, ...fields } = checked;
  const styles = { ...DATE_STYLES[fields.dateStyle ?? ""], ...TIME_STYLES[fields.timeStyle ?? ""] };
  const others = { ...fields, dateStyle: undefined, timeStyle: undefined };
  if ((fields.dateStyle ?? fields.timeStyle) && (hasDate(others) || hasTime(others))) {
    throw new TypeError("dateStyle and timeStyle cannot be combined with single fields");
  }
  const options = { ...fields, ...(hasDate(fields) || hasTime(fields) ? styles : DATE) };
  if (!options.hour) return options;
  const hourCycle = given.hour12 === undefined ? asked : given.hour12 ? "h12" : "h23";
  return { hourCycle, hour12: hourCycle < "h2", ...options };
}

function nameIn(names: string, index: number, width: string | undefined): string {
  return names.split(" ")[index].slice(0, { narrow: 1, short: 3 }[String(width)]);
}

const numberIn = (value: number, width: string | undefined): string =>
  width === "2-digit" ? twoDigits(value) : String(value);

/** Returns the text of each type of part. The UTC fields of `local` are the zone's wall clock. */
const PARTS: Record<string, (local: Date, options: Options) => string> = {
  weekday: (local, { weekday }) => nameIn(WEEKDAYS, local.getUTCDay(), weekday),
  era(local, { era }) {
    const [long, short] =
      local.getUTCFullYear() > 0 ? ["Anno Domini", "AD"] : ["Before Christ", "BC"];
    return era === "long" ? long : era === "short" ? short : short[0];
  },
  year(local, { year }) {
    const number = local.getUTCFullYear();
    return numberIn(number > 0 ? number : 1 - number, year);
  },
  month: (local, { month = "" }) =>
    NAMES.includes(month)
      ? nameIn(MONTHS, local.getUTCMonth(), month)
      : numberIn(local.getUTCMonth() + 1, month),
  day: (local, { day }) => numberIn(local.getUTCDate(), day),
  hour(local, { hour, hour12, hourCycle }) {
    const hours = local.getUTCHours() % (hour12 ? 12 : 24);
    const zero = hourCycle === "h12" ? 12 : hourCycle === "h24" ? 24 : 0;
    return numberIn(hours || zero, hour12 ? hour : "2-digit");
  },
  minute: (local) => twoDigits(local.getUTCMinutes()),
  second: (local) => twoDigits(local.getUTCSeconds()),
  fractionalSecond: (local, { fractionalSecondDigits }) =>
    String(local.getUTCMilliseconds()).padStart(3, "0").slice(0, fractionalSecondDigits),
  dayPeriod: (local) => (local.getUTCHours() < 12 ? "AM" : "PM"),
};

export class DateTimeFormat {
  readonly #options: Options;
  readonly #zone: Zone;
  /** Literal text and types of parts, in turn. */
  readonly #pattern: string[];

  constructor(locales?: unknown, options: Options = {}) {
    const first = Array.isArray(locales) ? locales[0] : locales;
    const inTag = HOUR_CYCLE_TAG.exec(String(first))?.[1].toLowerCase() as Options["hourCycle"];
    if (!inTag) requireEnglish(locales);
    this.#options = resolve(options, inTag);
    this.#zone = zoneNamed(options.timeZone === undefined ? "UTC" : String(options.timeZone));
    this.#pattern = patternFor(this.#options).split(/[{}]/);
  }

  static supportedLocalesOf(locales: string | string[] = []): string[] {
    return [locales].flat().filter((locale) => /^en(-US)?$/i.test(locale));
  }

  resolvedOptions(): Options & { locale: string } {
    const fixed = { locale: "en-US", calendar: "gregory", numberingSystem: "latn" };
    return { ...fixed, timeZone: this.#zone.name, ...this.#options };
  }

  formatToParts(date: Date | number = Date.now()): { type: string; value: string }[] {
    const time = new Date(Number(date)).getTime();
    if (Number.isNaN(time)) throw new RangeError("Invalid time value");
    const offset = this.#zone.offsetAt(time);
    const local = new Date(time + offset.seconds * 1000);
    if (Number.isNaN(local.getTime())) unsupported("dates this far from the present");
    const parts = this.#pattern.map((type, at) => {
      if (at % 2 === 0) return { type: "literal", value: type };
      if (type !== "timeZoneName") return { type, value: PARTS[type](local, this.#options) };
      return { type, value: zoneName(offset, String(this.#options.timeZoneName)) };
    });
    return parts.filter(({ value }) => value !== "");
  }

  /** Is bound to this object, as the standard requires. */
  get format(): (date?: Date | number) => string {
    return (date) => this.formatToParts(date).reduce((text, { value }) => text + value, "");
  }
}
