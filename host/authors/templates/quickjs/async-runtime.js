// Everything that the code from build/lowering.js calls. In the generator that holds the body of an
// async function, each `await` is a `yield`.

import { Promise, begin, wait } from "./promise.js";

export { Delegation, Loop, Yield, generate } from "./async-iteration.js";
export { watch } from "./promise.js";

/**
 * Calls an async function. Only a function of the project's own files has a `place`.
 * @param {unknown} receiver
 * @param {unknown[]} values
 * @param {Function} body
 * @param {string} [place]
 */
export function call(receiver, values, body, place) {
  const { promise, resolve, reject } = Promise.withResolvers();
  /** @type {Generator} */
  let generator;
  /** @type {(method: "next" | "throw") => (input?: unknown) => void} */
  const resume = (method) => (input) => {
    let result;
    try {
      // The first step evaluates the parameters, whose errors also reject the promise.
      generator ??= body.apply(receiver, values);
      result = generator[method](input);
    } catch (error) {
      return reject(error);
    }
    return result.done ? resolve(result.value) : wait(result.value, fulfilled, rejected);
  };
  const [fulfilled, rejected] = [resume("next"), resume("throw")];
  begin(promise, place, fulfilled);
  return promise;
}

/** @param {unknown} value */
function* awaits(value) {
  yield value;
}

/**
 * Treats the discarded result of a `then` call like an async function that was not awaited.
 * @param {unknown} result
 * @param {string} place
 */
export function track(result, place) {
  if (result instanceof Promise) call(undefined, [result], awaits, place);
}

/**
 * Returns the objects that stand for `super`: one for calls, and one for every other use.
 * @param {() => unknown} receiver
 * @param {(key: PropertyKey) => any} read
 * @param {(key: PropertyKey, value: unknown) => void} write
 */
export function superOf(receiver, read, write) {
  /** @type {ProxyHandler<object>} */
  const properties = {
    get: (_, key) => read(key),
    set(_, key, value) {
      write(key, value);
      return true;
    },
  };
  /** @type {ProxyHandler<object>} */
  const methods = {
    get(_, key) {
      const method = read(key);
      if (typeof method !== "function") return method;
      return (/** @type {unknown[]} */ ...values) => Reflect.apply(method, receiver(), values);
    },
  };
  return { properties: new Proxy({}, properties), methods: new Proxy({}, methods) };
}

/** @type {(value: unknown) => boolean} */
const isObject = (value) =>
  typeof value === "object" ? value !== null : typeof value === "function";

/**
 * Converts an object as `==` does, and returns any other value unchanged.
 * @param {any} value
 * @returns {unknown}
 */
function toPrimitive(value) {
  if (!isObject(value)) return value;
  const convert = value[Symbol.toPrimitive];
  if (convert !== undefined && convert !== null) {
    const result = Reflect.apply(convert, value, ["default"]);
    if (!isObject(result)) return result;
  } else {
    for (const name of ["valueOf", "toString"]) {
      const method = value[name];
      const result = typeof method === "function" ? Reflect.apply(method, value, []) : value;
      if (!isObject(result)) return result;
    }
  }
  throw new TypeError("Cannot convert object to primitive value");
}

/** The engine's own `==`. It is compiled from a string so that the build does not rewrite it. */
const engineEquals = Function("left", "right", "return left == right");

/**
 * Evaluates `left == right`. The engine stores a long concatenation as a rope, and its own `==`
 * reports that a rope differs from a flat string with the same characters.
 * @param {unknown} left
 * @param {unknown} right
 */
export function equals(left, right) {
  if (typeof left === typeof right) return left === right;
  if (typeof left === "string") right = toPrimitive(right);
  else if (typeof right === "string") left = toPrimitive(left);
  return typeof left === typeof right ? left === right : engineEquals(left, right);
}
