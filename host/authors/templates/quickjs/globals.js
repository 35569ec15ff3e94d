// Gives QuickJS the globals that every handler has. build/features.js lists the others.

import { log } from "wasi:logging/logging@0.1.0-draft";
import * as asyncRuntime from "./async-runtime.js";
import { collate } from "./collation.js";
import { queueMicrotask } from "./loop.js";
import { Promise } from "./promise.js";
import { show } from "./show.js";
import { needInstance } from "./snapshot.js";
import "./sort.js";
import { TextDecoder, TextEncoder } from "./text.js";

function logAt(level) {
  return (...values) => {
    needInstance();
    log(level, "console", values.length === 1 ? show(values[0]) : values.map(show).join(" "));
  };
}

// The engine's own generator is seeded at build time. random.ts replaces this one.
Math.random = () => {
  throw new Error("Math.random is left out of this component, because no source file names it");
};

// The engine has no Intl and passes over a locale or a time zone: the text would be wrong.
for (const [{ prototype }, name] of [
  [Date, "toLocaleString"],
  [Date, "toLocaleDateString"],
  [Date, "toLocaleTimeString"],
  [Number, "toLocaleString"],
  [BigInt, "toLocaleString"],
  [Array, "toLocaleString"],
  [Object.getPrototypeOf(Uint8Array), "toLocaleString"],
]) {
  const plain = prototype[name];
  // web/intl/intl.ts replaces the methods of dates and numbers, but not those of arrays.
  const problem =
    "join" in prototype
      ? "of an array takes no locale or options here; call it on each element"
      : "has no locales or time zones here; use toISOString or toFixed";
  prototype[name] = function (locale, options) {
    if (locale === undefined && options === undefined) return plain.call(this);
    throw new RangeError(`${name} ${problem}`);
  };
}

// The engine applies the default rules of case to every language, and these four have others.
for (const name of ["toLocaleLowerCase", "toLocaleUpperCase"]) {
  const plain = String.prototype[name];
  String.prototype[name] = function (locale) {
    if (!/^(az|el|lt|tr)\b/i.test(locale)) return plain.call(this);
    throw new RangeError(`${name} has no rules for the locale ${locale} here`);
  };
}

String.prototype.localeCompare = function (other, locale, options) {
  const isDefault = locale === undefined || locale === "en" || locale === "en-US";
  if (isDefault && options === undefined) return collate(String(this), String(other));
  throw new RangeError("localeCompare has no locales or options here; compare keys of your own");
};

// The engine lacks the legacy properties that describe the last match, so they would be undefined.
const LAST_MATCH = ["input", "lastMatch", "lastParen", "leftContext", "rightContext"];
for (const name of [...LAST_MATCH, ...Array.from("123456789_&+`'", (it) => `$${it}`)]) {
  Object.defineProperty(RegExp, name, {
    configurable: true,
    get() {
      throw new TypeError(`RegExp.${name} does not exist here; use the result of exec or match`);
    },
  });
}

// The engine's own uses the engine's promises. Each item is awaited before the next is requested.
Array.fromAsync = (items, map = undefined, receiver = undefined) =>
  new Promise((resolve, reject) => {
    if (map !== undefined && typeof map !== "function") {
      throw new TypeError("the second argument of Array.fromAsync is not a function");
    }
    const asynchronous = items[Symbol.asyncIterator]?.();
    const iterator =
      asynchronous ?? items[Symbol.iterator]?.() ?? Array.prototype.values.call(items);
    const all = [];
    const close = (error) => {
      const fail = () => reject(error);
      new Promise((closed) => closed(iterator.return?.())).then(fail, fail);
    };
    const add = (item) => {
      all.push(item);
      step();
    };
    const take = ({ done, value }) => {
      if (done) return resolve(all);
      if (asynchronous && !map) return add(value);
      const mapped = (item) => (map ? map.call(receiver, item, all.length) : item);
      const item = asynchronous
        ? Promise.resolve().then(() => mapped(value))
        : Promise.resolve(value).then(mapped);
      return void item.then(add, close);
    };
    const step = () => void new Promise((next) => next(iterator.next())).then(take).catch(reject);
    step();
  });

// build/lowering.js makes async functions call this.
Object.defineProperty(globalThis, "oncue$async", { value: { ...asyncRuntime } });

Object.assign(globalThis, {
  Promise,
  TextDecoder,
  TextEncoder,
  console: {
    trace: logAt("trace"),
    debug: logAt("debug"),
    log: logAt("info"),
    info: logAt("info"),
    warn: logAt("warn"),
    error: logAt("error"),
  },
  global: globalThis,
  queueMicrotask,
  self: globalThis,
});

// The engine's own counts from the build. timers.ts defines another.
globalThis.performance = undefined;
