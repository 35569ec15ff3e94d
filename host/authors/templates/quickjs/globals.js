// Gives QuickJS the globals that every handler has. build/features.js lists the others.

import { log } from "wasi:logging/logging@0.1.0-draft";
import { collate } from "./collation.js";
import { queueMicrotask } from "./loop.js";
import { Promise } from "./promise.js";
import { show } from "./show.js";
import { needInstance } from "./snapshot.js";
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
  prototype[name] = function (locale, options) {
    if (locale === undefined && options === undefined) return plain.call(this);
    throw new RangeError(`${name} has no locales or time zones here; use toISOString or toFixed`);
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

// The engine's own uses the engine's promises.
Array.fromAsync = (items, map = (item) => item, receiver = undefined) =>
  new Promise((resolve, reject) => {
    const iterator = items[Symbol.asyncIterator]?.() ?? Array.from(items).values();
    const all = [];
    const take = ({ done, value }) => {
      if (done) return resolve(all);
      return Promise.resolve(value)
        .then((item) => map.call(receiver, item, all.length))
        .then((item) => all.push(item))
        .then(step);
    };
    const step = () => void Promise.resolve(iterator.next()).then(take).catch(reject);
    step();
  });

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
