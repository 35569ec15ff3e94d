// Promises whose reactions run in loop.js: the engine's own queue cannot be run from JavaScript.

import { captureUnit, queueMicrotask, scheduler, unhandled } from "./loop.js";

const { withResolvers } = globalThis.Promise;

/** Returns the class of the promises that `then` derives from `promise`. */
const speciesOf = (promise) => promise.constructor?.[Symbol.species] ?? Promise;

/**
 * Calls `fulfilled` or `rejected` when `value` has settled, as `await` does. They must not throw.
 * @type {(value: unknown, fulfilled: (it: any) => void, rejected: (it: any) => void) => void}
 */
export let wait;

export class Promise {
  #state = "pending";
  #value;
  #reactions = [];
  /** The timer that its executor set, if it set just one, and the races that it runs in. */
  #timer;
  #races;

  static {
    const { resolve } = this;
    wait = (value, fulfilled, rejected) => {
      let promise;
      try {
        promise = resolve.call(this, value);
      } catch (error) {
        return rejected(error);
      }
      return promise.#subscribe(() =>
        (promise.#state === "fulfilled" ? fulfilled : rejected)(promise.#value),
      );
    };
  }

  constructor(executor) {
    if (typeof executor !== "function") throw new TypeError("a promise needs a function");
    const last = scheduler?.lastTimer;
    this.#follow(executor);
    if (scheduler?.lastTimer === last + 1) this.#timer = scheduler.timers.get(last + 1);
  }

  // oxlint-disable-next-line no-thenable -- this is a promise
  then(onFulfilled, onRejected) {
    const { promise, resolve, reject } = withResolvers.call(speciesOf(this));
    this.#subscribe(() => {
      const isFulfilled = this.#state === "fulfilled";
      const callback = isFulfilled ? onFulfilled : onRejected;
      try {
        if (typeof callback === "function") resolve(callback(this.#value));
        else (isFulfilled ? resolve : reject)(this.#value);
      } catch (error) {
        reject(error);
      }
    });
    return promise;
  }

  #subscribe(react) {
    unhandled.delete(this);
    if (this.#state !== "pending") queueMicrotask(react);
    else this.#reactions.push(scheduler ? captureUnit().bind(null, react) : react);
  }

  static resolve(value) {
    const isOne = Object(value) === value && #state in value && value.constructor === this;
    return isOne ? value : super.resolve(value);
  }

  /** Tells the loop of time-outs, so that it does not wait for one that has lost. */
  static race(iterable) {
    let entrants;
    try {
      entrants = [...iterable];
    } catch (error) {
      return this.reject(error);
    }
    const race = super.race(entrants);
    for (const entrant of entrants.filter((it) => it instanceof Promise && it.#timer)) {
      const races = (entrant.#races ??= []);
      races.push(race);
      entrant.#timer.hasLost = () =>
        entrant.#reactions.length === races.length && races.every((it) => it.#state !== "pending");
    }
    return race;
  }

  /** Gives `executor` the two functions that decide this promise; the first call counts. */
  #follow(executor) {
    let isDecided = false;
    const once = (decide) => (value) => {
      if (isDecided) return;
      isDecided = true;
      decide(value);
    };
    const resolve = once((value) => this.#resolve(value));
    const reject = once((reason) => this.#settle("rejected", reason));
    try {
      executor(resolve, reject);
    } catch (error) {
      reject(error);
    }
  }

  #resolve(value) {
    try {
      if (value === this) throw new TypeError("a promise cannot be resolved with itself");
      const then = Object(value) === value ? value.then : undefined;
      if (typeof then === "function") queueMicrotask(() => this.#follow(then.bind(value)));
      else this.#settle("fulfilled", value);
    } catch (error) {
      this.#settle("rejected", error);
    }
  }

  #settle(state, value) {
    this.#state = state;
    this.#value = value;
    if (state === "rejected" && this.#reactions.length === 0) unhandled.set(this, value);
    for (const react of this.#reactions.splice(0)) queueMicrotask(react);
  }
}

// The language defines all the rest (all, race, catch, finally, ...) by the constructor and `then`.
Object.setPrototypeOf(Promise, globalThis.Promise);
Object.setPrototypeOf(Promise.prototype, globalThis.Promise.prototype);
