// The global Intl, which has time zones but only one locale. Anything else throws, because the
// fallbacks of libraries would otherwise silently produce English text.

import { copyOptions } from "../../options.ts";
import { DATE, DateTimeFormat, OPTIONS, TIME, hasDate, hasTime } from "./date-time-format.ts";
import { type Options, requireEnglish, unsupported } from "./english.ts";
import { formatNumber } from "./numbers.ts";

/** Lets a class be called without `new`, as the older constructors of Intl allow. */
const callable = <T extends new (...values: never[]) => object>(Class: T): T =>
  new Proxy(Class, { apply: (_class, _receiver, values) => Reflect.construct(Class, values) });

class Collator {
  readonly compare: (left: string, right: string) => number;

  constructor(locales?: string, options?: Intl.CollatorOptions) {
    this.compare = (left, right) => String(left).localeCompare(right, locales, options);
  }
}

/** Has only what date libraries need in order to know on which day a week begins. */
class Locale {
  readonly baseName = "en-US";

  constructor(tag: string, options?: object) {
    if (options !== undefined) unsupported("options for Locale");
    requireEnglish(tag);
  }

  getWeekInfo(): { firstDay: number; weekend: number[]; minimalDays: number } {
    return { firstDay: 7, weekend: [6, 7], minimalDays: 1 };
  }

  toString(): string {
    return this.baseName;
  }
}

const absent = ["ListFormat", "NumberFormat", "PluralRules", "RelativeTimeFormat"].map((name) => [
  name,
  function () {
    unsupported(name);
  },
]);

Object.assign(globalThis, {
  Intl: {
    ...Object.fromEntries(absent),
    Collator: callable(Collator),
    DateTimeFormat: callable(DateTimeFormat),
    Locale,
  },
});

const formatter = (isComplete: (options: Options) => boolean, defaults: Options) =>
  function (this: Date, locales?: unknown, options: Options = {}): string {
    if (Number.isNaN(this.getTime())) return "Invalid Date";
    const given = copyOptions(options, OPTIONS);
    const complete = isComplete(given) ? given : { ...given, ...defaults };
    return new Intl.DateTimeFormat(locales as string, complete).format(this);
  };

Date.prototype.toLocaleString = formatter((it) => hasDate(it) || hasTime(it), { ...DATE, ...TIME });
Date.prototype.toLocaleDateString = formatter(hasDate, DATE);
Date.prototype.toLocaleTimeString = formatter(hasTime, TIME);
Number.prototype.toLocaleString = formatNumber;
BigInt.prototype.toLocaleString = formatNumber;
