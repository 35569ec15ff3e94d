// Gives QuickJS the globals that handlers and packages expect.

import { log } from "wasi:logging/logging@0.1.0-draft";
import { getRandomBytes } from "wasi:random/random@0.2.12";
import { collate } from "./collation.js";
import { AbortSignal, fetch } from "./fetch.js";
import { toBinding } from "./integers.js";
import { clearTimeout, elapsed, queueMicrotask, setInterval, setTimeout } from "./loop.js";
import { Promise } from "./promise.js";
import { show } from "./show.js";
import { needInstance } from "./snapshot.js";
import { TextDecoder, TextEncoder, bytesOf } from "./text.js";

function logAt(level) {
  return (...values) => {
    needInstance();
    log(level, "console", values.map(show).join(" "));
  };
}

function getRandomValues(array) {
  needInstance();
  bytesOf(array).set(getRandomBytes(toBinding(array.byteLength)));
  return array;
}

function randomUUID() {
  const bytes = getRandomValues(new Uint8Array(16));
  bytes[6] = 0x40 | (bytes[6] & 0x0f);
  bytes[8] = 0x80 | (bytes[8] & 0x3f);
  const digits = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

// The engine's own generator is seeded at build time. This one draws each number from the host, so
// that a replay notices a version that draws more of them.
const drawn = new Uint32Array(2);
Math.random = function random() {
  getRandomValues(drawn);
  return ((drawn[1] >>> 11) * 2 ** 32 + drawn[0]) / 2 ** 53;
};

// The engine has no Intl and passes over a locale or a time zone: the text would be wrong.
for (const [{ prototype }, name] of [
  [Date, "toLocaleString"],
  [Date, "toLocaleDateString"],
  [Date, "toLocaleTimeString"],
  [Number, "toLocaleString"],
  [BigInt, "toLocaleString"],
  [Array, "toLocaleString"],
]) {
  const plain = prototype[name];
  prototype[name] = function (locale, options) {
    if (locale === undefined && options === undefined) return plain.call(this);
    throw new RangeError(`${name} has no locales or time zones here; use toISOString or toFixed`);
  };
}

String.prototype.localeCompare = function (other, locale, options) {
  if (locale === undefined && options === undefined) return collate(String(this), String(other));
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
  AbortSignal,
  Promise,
  TextDecoder,
  TextEncoder,
  clearInterval: clearTimeout,
  clearTimeout,
  console: {
    trace: logAt("trace"),
    debug: logAt("debug"),
    log: logAt("info"),
    info: logAt("info"),
    warn: logAt("warn"),
    error: logAt("error"),
  },
  crypto: { getRandomValues, randomUUID },
  fetch,
  // The engine's own counts from the build.
  performance: {
    now: elapsed,
    get timeOrigin() {
      return Date.now() - elapsed();
    },
  },
  queueMicrotask,
  self: globalThis,
  setInterval,
  setTimeout,
});
