// Replaces the engine's date parser, which reads the offset in "03:04:05-0500" as a year.
// Also corrects the setters, which keep the old date if an argument is not finite.

import { scheduler } from "../../loop.js";
import { parseDate } from "./parser.ts";

const NativeDate = Date;
const nativeParse = Date.parse;
const nativeSetTime = Date.prototype.setTime;

/** Matches the usual timestamps of JSON, which the engine parses correctly and much faster. */
const CANONICAL =
  /^\d{4}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])T(?:[01]\d|2[0-3])(?::[0-5]\d){2}(?:\.\d{3})?Z$/;

function parse(value: unknown): number {
  const text = `${value}`;
  return CANONICAL.test(text) ? nativeParse(text) : parseDate(text);
}

/** Converts the constructor's only argument as the language does. A date stays unchanged. */
function toPrimitive(value: unknown): unknown {
  if (typeof value !== "object" || value === null || value instanceof NativeDate) return value;
  const convert = Reflect.get(value, Symbol.toPrimitive);
  if (convert) return convert.call(value, "default");
  const primitive = value.valueOf();
  return primitive === Object(primitive) ? value.toString() : primitive;
}

function ParsingDate(...parts: unknown[]): unknown {
  if (!new.target) return new Date().toString();
  if (parts.length === 0 && scheduler?.lead()) parts.push(Date.now());
  if (parts.length === 1) {
    const value = toPrimitive(parts[0]);
    parts[0] = typeof value === "string" ? parse(value) : value;
  }
  return Reflect.construct(NativeDate, parts, new.target);
}

/** Wraps a setter so that the date becomes invalid whenever the setter returns NaN. */
function correctSetter(name: string): void {
  const native = Reflect.get(NativeDate.prototype, name);
  // Like the native setter, a method has the name of its key and is not a constructor.
  const methods = {
    [name](this: Date, ...parts: unknown[]): number {
      const time = Reflect.apply(native, this, parts) as number;
      return Number.isNaN(time) ? nativeSetTime.call(this, NaN) : time;
    },
  };
  Object.defineProperty(methods[name], "length", { value: native.length });
  Object.assign(NativeDate.prototype, methods);
}

for (const name of Object.getOwnPropertyNames(NativeDate.prototype)) {
  if (name.startsWith("set") && name !== "setTime") correctSetter(name);
}

NativeDate.parse = parse;
NativeDate.prototype.constructor = ParsingDate;
Object.defineProperties(ParsingDate, Object.getOwnPropertyDescriptors(NativeDate));
Object.assign(globalThis, { Date: ParsingDate });
