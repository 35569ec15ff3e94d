// Runs async generators, `yield*` and `for await` as the language specifies.

import { Promise, wait } from "./promise.js";

/** @typedef {"next" | "throw" | "return"} Method */
/** @typedef {(value: any) => void} Callback */
/** @typedef {{ iterator: any, next: Function }} Source */

/** Marks a `yield` of an async generator. A value without a mark comes from an `await`. */
export class Yield {
  /** @param {unknown} value */
  constructor(value) {
    this.value = value;
  }
}

/** Marks a `yield*` of an async generator. */
export class Delegation {
  /** @param {unknown} iterable */
  constructor(iterable) {
    this.source = sourceOf(iterable);
  }
}

/** @type {(value: any) => any} */
function requireObject(value) {
  if (Object(value) === value) return value;
  throw new TypeError(`iterator or iterator result ${String(value)} is not an object`);
}

const noThrowMethod = () => new TypeError("the iterator has no throw method");

/**
 * Adapts a synchronous iterator, whose values may be promises.
 * @param {any} iterator
 */
function fromSync(iterator) {
  const { next } = iterator;
  /** @type {(method: Method) => (...values: unknown[]) => Promise<unknown>} */
  const adapt =
    (method) =>
    (...values) =>
      new Promise((resolve, reject) => {
        const call = method === "next" ? next : iterator[method];
        if (!call && method === "return") return resolve({ value: values[0], done: true });
        if (!call && method === "throw") {
          iterator.return?.();
          throw noThrowMethod();
        }
        const { done, value } = requireObject(call.apply(iterator, values));
        /** @type {Callback} */
        const close = (error) => {
          try {
            if (!done && method !== "return") iterator.return?.();
          } catch {
            // The language reports only the first error.
          }
          reject(error);
        };
        return wait(value, (item) => resolve({ value: item, done: Boolean(done) }), close);
      });
  return { next: adapt("next"), throw: adapt("throw"), return: adapt("return") };
}

/** @type {(iterable: any) => Source} */
function sourceOf(iterable) {
  const asynchronous = iterable[Symbol.asyncIterator];
  const open = asynchronous ?? iterable[Symbol.iterator];
  if (typeof open !== "function") throw new TypeError("value is not async iterable");
  const opened = requireObject(open.call(iterable));
  const iterator = asynchronous ? opened : fromSync(opened);
  return { iterator, next: iterator.next };
}

/** Drives the body of an async generator, which the build has made a synchronous generator. */
class Driver {
  #body;
  /** @type {{ method: Method, value: unknown, resolve: Callback, reject: Callback }[]} */
  #requests = [];
  #isBusy = false;
  #isServing = false;
  /** @type {Source | null} */
  #delegate = null;

  /** @param {Generator} body */
  constructor(body) {
    this.#body = body;
  }

  /** @param {unknown} [value] */
  next(value) {
    return this.#enqueue("next", value);
  }

  /** @param {unknown} [value] */
  throw(value) {
    return this.#enqueue("throw", value);
  }

  /** @param {unknown} [value] */
  return(value) {
    return this.#enqueue("return", value);
  }

  [Symbol.asyncDispose]() {
    return this.return().then(() => {});
  }

  /**
   * Attaches no handler to the promise, so that a rejection that the caller ignores is reported.
   * @param {Method} method
   * @param {unknown} value
   */
  #enqueue(method, value) {
    return new Promise((resolve, reject) => {
      this.#requests.push({ method, value, resolve, reject });
      this.#serve();
    });
  }

  /** Loops instead of recursing, because a finished generator settles all requests at once. */
  #serve() {
    if (this.#isServing) return;
    this.#isServing = true;
    while (!this.#isBusy && this.#requests.length > 0) {
      this.#isBusy = true;
      const { method, value } = this.#requests[0];
      if (method === "return") wait(value, (it) => this.#resume(method, it), this.#resumeThrow);
      else this.#resume(method, value);
    }
    this.#isServing = false;
  }

  /** @type {(outcome: "resolve" | "reject", value: unknown) => void} */
  #settle(outcome, value) {
    this.#requests.shift()?.[outcome](value);
    this.#isBusy = false;
    this.#serve();
  }

  /** @type {Callback} */
  #resumeThrow = (error) => this.#resume("throw", error);
  /** @type {Callback} */
  #stepThrow = (error) => this.#step("throw", error);

  /** @type {(method: Method, value: unknown) => void} */
  #resume(method, value) {
    if (!this.#delegate) return this.#step(method, value);
    try {
      return this.#forward(this.#delegate, method, value);
    } catch (error) {
      return this.#stepThrow(error);
    }
  }

  /**
   * Ends any delegation, and runs the body up to its next `await` or `yield`.
   * @type {(method: Method, input: unknown) => void}
   */
  #step(method, input) {
    this.#delegate = null;
    let result;
    try {
      result = this.#body[method](input);
    } catch (error) {
      return this.#settle("reject", error);
    }
    const { value, done } = result;
    if (done) return this.#settle("resolve", { value, done });
    if (value instanceof Yield) {
      const settle = (/** @type {unknown} */ it) => this.#settle("resolve", { value: it, done });
      return wait(value.value, settle, this.#stepThrow);
    }
    if (value instanceof Delegation) {
      this.#delegate = value.source;
      return this.#resume("next", undefined);
    }
    return wait(value, (it) => this.#step("next", it), this.#stepThrow);
  }

  /**
   * Passes a request to the operand of `yield*`.
   * @type {(source: Source, method: Method, input: unknown) => void}
   */
  #forward({ iterator, next }, method, input) {
    const call = method === "next" ? next : iterator[method];
    if (!call && method === "return") {
      return wait(input, (it) => this.#step(method, it), this.#stepThrow);
    }
    if (!call && method === "throw") {
      if (!iterator.return) throw noThrowMethod();
      return wait(iterator.return(), () => this.#stepThrow(noThrowMethod()), this.#stepThrow);
    }
    /** @type {Callback} */
    const receive = (result) => {
      let done, value;
      try {
        ({ done, value } = requireObject(result));
      } catch (error) {
        return this.#stepThrow(error);
      }
      if (done) return this.#step(method === "return" ? method : "next", value);
      return this.#settle("resolve", { value, done: false });
    };
    return wait(call.call(iterator, input), receive, this.#stepThrow);
  }
}

// The engine's prototype provides `Symbol.asyncIterator` and `Symbol.toStringTag`.
Object.setPrototypeOf(Driver.prototype, Object.getPrototypeOf(async function* () {}).prototype);

/**
 * Calls an async generator function.
 * @type {(receiver: unknown, values: unknown[], body: Function) => Driver}
 */
export function generate(receiver, values, body) {
  return new Driver(body.apply(receiver, values));
}

/** The state of one `for await` loop. */
export class Loop {
  continues = true;
  isOpen = false;
  /** @type {any} */
  #source;
  /** Stays true if the loop's body ends early, which requires closing the iterator. */
  #isInBody = false;

  /** @param {unknown} iterable */
  open(iterable) {
    this.#source = sourceOf(iterable);
    this.isOpen = true;
  }

  next() {
    return Reflect.apply(this.#source.next, this.#source.iterator, []);
  }

  /**
   * Yields the value of `result`, if it has one. The loop continues only if its body resumes this
   * generator.
   * @param {unknown} result
   */
  *take(result) {
    this.continues = false;
    if (requireObject(result).done) return;
    const { value } = Object(result);
    this.#isInBody = true;
    yield value;
    this.#isInBody = false;
    this.continues = true;
  }

  /** @returns {Generator} */
  *close() {
    if (!this.#isInBody) return;
    this.#isInBody = false;
    const { iterator } = this.#source;
    const close = iterator.return;
    if (close !== undefined && close !== null) requireObject(yield close.call(iterator));
  }

  /** @param {unknown} error */
  *fail(error) {
    try {
      yield* this.close();
    } catch {
      // The language reports only the first error.
    }
    throw error;
  }
}
