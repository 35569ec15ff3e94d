// Time zones, from the copy of the IANA database in the package moment-timezone. A zone stays in
// that package's packed form, and is decoded only as far as the latest time that was asked for.

import { links, zones } from "moment-timezone/data/packed/latest.json";

export interface Offset {
  /** Seconds east of UTC. */
  seconds: number;
  /** The database's abbreviation, such as EST. */
  abbreviation: string;
}

export interface Zone {
  name: string;
  offsetAt(time: number): Offset;
}

/** The data ends here. The Gregorian calendar, and so each rule, repeats after 400 years. */
const END = Date.UTC(2499, 0);
const CYCLE = 146_097 * 86_400_000;

const DIGITS = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWX";

/** Decodes minutes in base 60, whose one fractional digit is seconds. Returns seconds. */
function secondsOf(packed: string): number {
  const [minutes, seconds = "0"] = packed.replace("-", "").split(".");
  let sum = 0;
  for (const digit of minutes + seconds[0]) sum = sum * 60 + DIGITS.indexOf(digit);
  return packed[0] === "-" ? -sum : sum;
}

function unpack(name: string, packed: string): Zone {
  const [, abbreviations, offsets, periods, lengths] = packed.split("|");
  const steps = lengths ? lengths.split(" ") : [];
  /** The times at which the periods end. */
  const ends: number[] = [];
  return {
    name,
    offsetAt(given) {
      const time = given < END ? given : given - (Math.floor((given - END) / CYCLE) + 1) * CYCLE;
      while (ends.length < steps.length && (ends.at(-1) ?? -Infinity) <= time) {
        ends.push((ends.at(-1) ?? 0) + secondsOf(steps[ends.length]) * 1000);
      }
      const kind = DIGITS.indexOf(periods[ends.findLastIndex((end) => end <= time) + 1]);
      const seconds = 0 - secondsOf(offsets.split(" ")[kind]);
      return { seconds, abbreviation: abbreviations.split(" ")[kind] };
    },
  };
}

/** Each name in lower case, with its proper spelling and its packed zone. */
const PACKED = new Map<string, [string, string]>();
for (const zone of zones) {
  const name = zone.slice(0, zone.indexOf("|"));
  PACKED.set(name.toLowerCase(), [name, zone]);
}
for (const link of links) {
  const [target, name] = link.split("|");
  PACKED.set(name.toLowerCase(), [name, PACKED.get(target.toLowerCase())?.[1] ?? ""]);
}

const unpacked = new Map<string, Zone>();

/** Returns the zone with an IANA name, or with a fixed offset such as +05:30. */
export function zoneNamed(wanted: string): Zone {
  const [, sign, hours, minutes = "00"] =
    /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(wanted) ?? [];
  if (sign) {
    const seconds = Number(`${sign}60`) * (Number(hours) * 60 + Number(minutes));
    return { name: `${sign}${hours}:${minutes}`, offsetAt: () => ({ seconds, abbreviation: "" }) };
  }
  const [name, packed] = PACKED.get(wanted.toLowerCase()) ?? [];
  if (!name || !packed) throw new RangeError(`Invalid time zone specified: ${wanted}`);
  const zone = unpacked.get(name) ?? unpack(name, packed);
  unpacked.set(name, zone);
  return zone;
}
