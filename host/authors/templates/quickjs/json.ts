// Reads and writes the JSON of message bodies, state and SQL values. Unlike the global JSON, it
// does not round large integers or drop the contents of a value.

/** Returns the position after the string that begins at `start` in the valid JSON `text`. */
function endOfString(text: string, start: number): number {
  for (let end = text.indexOf('"', start + 1); ; end = text.indexOf('"', end + 1)) {
    let before = end - 1;
    while (text[before] === "\\") before--;
    if ((end - before) % 2 === 1) return end + 1;
  }
}

/** Returns the valid JSON `text` with quotes around each integer of 16 digits or more. */
function quoteLongIntegers(text: string): string {
  let scanned = 0;
  let quote = text.indexOf('"');
  return text.replace(/-?\d{16,}/g, (digits: string, at: number) => {
    while (quote !== -1 && quote < at) {
      scanned = endOfString(text, quote);
      quote = text.indexOf('"', scanned);
    }
    const neighbours = text.charAt(at - 1) + text.charAt(at + digits.length);
    return at < scanned || /[.eE+]/.test(neighbours) ? digits : `"${digits}"`;
  });
}

/** Replaces each rounded integer in `value` with its digits from the same place in `quoted`. */
function restoreDigits(value: unknown, quoted: unknown): unknown {
  if (typeof value === "number") {
    return typeof quoted === "string" && !Number.isSafeInteger(value) ? BigInt(quoted) : value;
  }
  if (typeof value !== "object" || value === null) return value;
  const [parts, quotedParts] = [value, quoted] as Record<string, unknown>[];
  for (const key of Object.keys(value)) parts[key] = restoreDigits(parts[key], quotedParts[key]);
  return value;
}

/** Parses JSON, in which whole numbers from 2^53 become `bigint`. */
export function fromJson(text: string): unknown {
  const value: unknown = JSON.parse(text);
  // A reviver cannot do this, because the engine gives it the wrong source text for a repeated key.
  const quoted = quoteLongIntegers(text);
  return quoted === text ? value : restoreDigits(value, JSON.parse(quoted));
}

/** Classes whose instances are refused, each with a description and a fix. */
type Refused = readonly (readonly [new (...values: never[]) => unknown, string])[];

/** What `JSON.stringify` would silently turn into `{}`. */
const NOT_JSON: Refused = [
  [Promise, "a promise; await it"],
  [Map, "a Map; use Object.fromEntries"],
  [Set, "a Set; use Array.from"],
  [ArrayBuffer, "an ArrayBuffer; encode it as text"],
  [DataView, "a DataView; encode its bytes as text"],
  [Error, "an error; use its message"],
];

/** The methods of objects that hide their contents, such as iterators, streams and responses. */
const READERS = [Symbol.iterator, Symbol.asyncIterator, "arrayBuffer"];

function checkContents(part: object, others: Refused, refuse: (what: string) => never): void {
  for (const [kind, what] of others) if (part instanceof kind) refuse(what);
  for (const [kind, what] of NOT_JSON) if (part instanceof kind) refuse(what);
  if (Array.isArray(part) || ArrayBuffer.isView(part)) return;
  if (part instanceof Boolean) return;
  const isReadable = READERS.some((it) => typeof Reflect.get(part, it) === "function");
  const isEmpty = Object.keys(part).length === 0;
  // An iterable of the handler's own class may keep its contents in ordinary fields.
  if (isReadable && (Symbol.toStringTag in part || isEmpty)) {
    refuse(`${Object.prototype.toString.call(part)}; read its contents first`);
  }
  // Private fields cannot be detected. A dictionary without a prototype has none.
  if (isEmpty && part instanceof Object) {
    refuse("a class instance without public fields; add a toJSON method that returns its data");
  }
}

/** Returns whether `key` is metadata that the engine or a library added to `array`. */
function isMetadata(array: Record<string, unknown> & unknown[], key: string): boolean {
  const entry = array[key];
  switch (key) {
    // A regular expression's match has these entries.
    case "index":
    case "input":
    case "indices":
      return typeof array.index === "number" && typeof array.input === "string";
    // In a match and in its `indices`, the named groups repeat elements of the array.
    case "groups":
      return (
        typeof entry === "object" &&
        entry !== null &&
        Object.values(entry).every((it) => it === undefined || array.includes(it))
      );
    // JSONata flags its results.
    case "sequence":
    case "keepSingleton":
    case "outerWrapper":
      return entry === true && array.sequence === true;
    // d3-dsv lists the names in a CSV file's header.
    case "columns":
      return Array.isArray(entry) && entry.every((it) => typeof it === "string");
    default:
      return false;
  }
}

/** Returns the key of an entry with data that JSON would drop, because the key is not an index. */
function namedEntry(array: unknown[]): string | undefined {
  const keys = Object.keys(array);
  // Indexes are listed first, so an array whose last key is its last index has no other entries.
  if (array.length > 0 && keys[keys.length - 1] === `${array.length - 1}`) return undefined;
  const entries = array as Record<string, unknown> & unknown[];
  return keys.find((key) => {
    const index = Number(key) >>> 0;
    if (index < array.length && String(index) === key) return false;
    const isData = entries[key] !== undefined && typeof entries[key] !== "function";
    return isData && !isMetadata(entries, key);
  });
}

const { rawJSON } = JSON as JSON & { rawJSON(text: string): unknown };

/**
 * Returns a value as JSON. Throws a `TypeError` if a part would be lost, or is one of `others`.
 * With `keepsNumbers`, numbers from 2^53 get an exponent, so that `fromJson` returns numbers.
 */
export function toJson(value: unknown, others: Refused = [], keepsNumbers = false): string {
  const refuse = (what: unknown): never => {
    throw new TypeError(`JSON cannot hold ${what}`);
  };
  // The top-level value has the empty key.
  const at = (key: string) => (key === "" ? "" : ` (at "${key}")`);
  const checked = function (this: Record<string, unknown>, key: string, part: unknown): unknown {
    if (typeof part === "bigint") return rawJSON(String(part));
    if (part === null && this[key] instanceof Date) refuse(`an invalid date${at(key)}`);
    if (typeof part === "number") {
      if (!Number.isFinite(part)) refuse(`${part}${at(key)}`);
      return keepsNumbers && Math.abs(part) >= 2 ** 53 ? rawJSON(part.toExponential()) : part;
    }
    if (typeof part === "symbol") refuse(`a symbol${at(key)}; use a string`);
    // The result of a `toJSON` method may still contain that method.
    if (typeof part === "function" && key !== "toJSON") refuse(`a function${at(key)}; call it`);
    if (typeof part === "object" && part !== null) {
      const kind: unknown = Object.getPrototypeOf(part);
      if (kind === Object.prototype) return part;
      // Subclasses are not checked, because libraries keep their own fields in them.
      if (kind === Array.prototype) {
        const name = namedEntry(part as unknown[]);
        if (name === undefined) return part;
        refuse(`an array with the named entry "${name}"${at(key)}; use an object`);
      }
      if (part instanceof Number) return checked.call(this, key, Number(part));
      checkContents(part, others, refuse);
    }
    return part;
  };
  return JSON.stringify(value, checked) ?? refuse(typeof value);
}
