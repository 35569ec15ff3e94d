// Parses dates by the rules of Node. The language specifies only the ISO format, but handlers and
// libraries rely on others too. A time without an offset is in UTC, the time zone of a handler.

const ISO_DATE =
  /^(\d{4}|[+-]\d{6})(?!\d)(?:-(?:(0[1-9]|1[0-2])(?!\d)(?:-(0[1-9]|[12]\d|3[01])(?!\d)|-)?)?)?/;
const ISO_TIME =
  /^(?:T(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?(?:Z|([+-])([01]\d|2[0-3]):?([0-5]\d))?)?$/i;
/** Matches a number, a word, a comment in parentheses, or any other character. */
const TOKEN = /\d+|(?:(?!\s)[A-\uffff])+|\((?:[^()]|\([^()]*\))*\)|[^]/g;

const MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split(" ");
const US_ZONES = { edt: -4, est: -5, cdt: -5, cst: -6, mdt: -6, mst: -7, pdt: -7, pst: -8 };
const ZONES = new Map(Object.entries({ z: 0, ut: 0, utc: 0, gmt: 0, ...US_ZONES }));

const isNumber = (token: string): boolean => token[0] >= "0" && token[0] <= "9";
const isDay = (number: number): boolean => number >= 1 && number <= 31;
const milliseconds = (digits = ""): number => Number(digits.padEnd(3, "0").slice(0, 3));

/** Returns the time value, or NaN if a field is out of range. The offset is in minutes. */
function compose([year, month = 1, day = 1]: number[], time: number[], offset: number): number {
  const [hour = 0, minute = 0, second = 0, fraction = 0] = time;
  const elapsed = ((hour * 60 + minute) * 60 + second) * 1000 + fraction;
  if (month < 1 || month > 12 || !isDay(day)) return NaN;
  if (minute > 59 || second > 59 || fraction > 999 || elapsed > 86_400_000) return NaN;
  const value = new Date(0).setUTCFullYear(year, month - 1, day) + elapsed - offset * 60_000;
  return Math.abs(value) <= 8.64e15 ? value : NaN;
}

/** Parses the formats other than ISO. Each `read` method returns whether its token is valid. */
class LegacyParser {
  /** The unread tokens, with the next token last. */
  readonly #tokens: string[];
  readonly #date: number[];
  readonly #time: number[] = [];
  #hasNumber: boolean;
  #namedMonth = 0;
  #meridiem?: string;
  #zone?: { sign: number; hours: number; minutes?: number };

  /** @param date has the numbers of an ISO date that precedes `text`. */
  constructor(text: string, date: number[]) {
    this.#tokens = text.toLowerCase().match(TOKEN)?.reverse() ?? [];
    this.#date = date;
    this.#hasNumber = date.length > 0;
  }

  parse(): number {
    while (this.#tokens.length > 0) if (!this.#read(this.#take())) return NaN;
    if (this.#date.length === 0 || this.#date.length > 3 || this.#time.length > 4) return NaN;
    if (this.#meridiem) {
      if (this.#time[0] > 12) return NaN;
      this.#time[0] = (this.#time[0] % 12) + (this.#meridiem === "pm" ? 12 : 0);
    }
    const [year, month, day] = this.#yearMonthDay();
    const century = year < 0 || year > 99 ? 0 : year < 50 ? 2000 : 1900;
    const { sign = 1, hours = 0, minutes = 0 } = this.#zone ?? {};
    return compose([century + year, month, day], this.#time, sign * (hours * 60 + minutes));
  }

  #yearMonthDay(): number[] {
    const [first, second = 1, third = 1] = this.#date;
    const month = this.#namedMonth;
    if (month) return isDay(first) ? [second, month, first] : [first, month, second];
    return isDay(first) ? [third, first, second] : [first, second, third];
  }

  get #next(): string {
    return this.#tokens.at(-1) ?? "";
  }

  #take(): string {
    return this.#tokens.pop() ?? "";
  }

  #skip(token: string): boolean {
    return this.#next === token && this.#take() === token;
  }

  #read(token: string): boolean {
    if (isNumber(token)) return this.#readNumber(Number(token));
    if (token >= "A" && token.trim()) return this.#readWord(token);
    if (token !== "+" && token !== "-") return token !== "(" && token !== ")" && token !== "\0";
    const isUtc = this.#zone?.hours === 0 && this.#zone.minutes === 0;
    return isUtc || this.#time.length > 0 ? this.#readOffset(token) : !this.#hasNumber;
  }

  #readNumber(number: number): boolean {
    this.#hasNumber = true;
    const time = this.#time;
    const continuesTime = number < [0, 60, 60, 1000, 0][time.length];
    if (this.#skip(":")) {
      time.push(number);
      return this.#next !== ":";
    }
    if (this.#skip(".") && continuesTime) {
      if (!isNumber(this.#next)) return false;
      this.#endTime(number, milliseconds(this.#take()));
    } else if (this.#zone && this.#zone.minutes === undefined && number < 60) {
      this.#zone.minutes = number;
    } else if (continuesTime) {
      this.#endTime(number);
      return /^[\sz+-]?$/.test(this.#next);
    } else {
      this.#date.push(number);
      this.#skip("-");
    }
    return true;
  }

  #endTime(...fields: number[]): void {
    this.#time.push(...fields);
    while (this.#time.length < 4) this.#time.push(0);
  }

  #readWord(word: string): boolean {
    const [month, hours] = [MONTHS.indexOf(word.slice(0, 3)) + 1, ZONES.get(word)];
    if ((word === "am" || word === "pm") && this.#time.length > 0) {
      this.#meridiem = word;
    } else if (month) {
      this.#namedMonth = month;
      this.#skip("-");
    } else if (hours !== undefined && this.#hasNumber) {
      this.#zone = { sign: 1, hours, minutes: 0 };
    } else {
      // Other words, such as a weekday, may only precede the first number.
      return !this.#hasNumber && !isNumber(this.#next);
    }
    return true;
  }

  #readOffset(symbol: string): boolean {
    const digits = this.#take();
    const [sign, number] = [symbol === "-" ? -1 : 1, Number(digits)];
    if (this.#next === ":") this.#zone = { sign, hours: number };
    else if (digits.length <= 2) this.#zone = { sign, hours: number, minutes: 0 };
    else this.#zone = { sign, hours: Math.floor(number / 100), minutes: number % 100 };
    return isNumber(digits) && digits.length <= 4;
  }
}

/** Returns the milliseconds since 1970 that `text` denotes, or NaN. */
export function parseDate(text: string): number {
  const [prefix, ...fields] = ISO_DATE.exec(text) ?? [""];
  if (fields[0] === "-000000") return NaN;
  const date = fields.filter(Boolean).map(Number);
  const rest = text.slice(prefix.length);
  const iso = prefix && !prefix.endsWith("-") && ISO_TIME.exec(rest);
  if (!iso) return new LegacyParser(rest, date).parse();
  const [, hour = 0, minute = 0, second = 0, fraction, sign, hours = 0, minutes = 0] = iso;
  if (hour === "24" && Number(fraction) > 0) return NaN;
  const offset = (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes));
  return compose(date, [hour, minute, second, milliseconds(fraction)].map(Number), offset);
}
