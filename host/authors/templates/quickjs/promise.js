// Promises whose reactions run in loop.js: the engine's own queue cannot be run from JavaScript.

import { Frame, suspended } from "./frames.js";
import { enqueue, leftover, leftoverFor, runAs, scheduler, unhandled, unit } from "./loop.js";

const { withResolvers } = globalThis.Promise;

/** Returns the class of the promises that `then` derives from `promise`. */
const speciesOf = (promise) => promise.constructor?.[Symbol.species] ?? Promise;

/**
 * Calls `fulfilled` or `rejected` when `value` has settled, as `await` does. They must not throw.
 * @type {(value: unknown, fulfilled: (it: any) => void, rejected: (it: any) => void) => void}
 */
export let wait;

/** Returns the frame of a new promise, for the function or callback that will settle it. */
let claimFrame;

/** Returns the frame of a pending promise, or null for any other value. */
let pendingFrame;

/**
 * Lets the commit check that something waits for `result`, the result of a `then` call at `place`.
 * It adds no reaction, so the order of callbacks and unhandled rejections do not change.
 */
export function watch(result, place) {
  const frame = pendingFrame(result);
  if (frame && !frame.place && unit.number > 0 && !leftover) {
    frame.place = place;
    frame.isCallback = true;
    suspended.add(frame);
  }
  return result;
}

/** Runs `start`, the first step of the async function at `place` that will settle `promise`. */
export function begin(promise, place, start) {
  const frame = claimFrame(promise);
  if (place) {
    frame.place = place;
    if (unit.number > 0 && !leftover) suspended.add(frame);
  }
  runAs(leftover, frame, start);
}

export class Promise {
  #state = "pending";
  #value;
  #reactions = [];
  #frame = new Frame();
  /** The timer that its executor set, if it set just one, and the races that it runs in. */
  #timer;
  #races;

  static {
    const { resolve } = this;
    claimFrame = (promise) => {
      const frame = #frame in promise ? promise.#frame : new Frame();
      frame.isRelay = false;
      return frame;
    };
    pendingFrame = (it) =>
      Object(it) === it && #state in it && it.#state === "pending" ? it.#frame : null;
    wait = (value, fulfilled, rejected) => {
      let promise;
      try {
        promise = resolve.call(this, value);
      } catch (error) {
        return rejected(error);
      }
      return promise.#subscribe(Frame.current, () =>
        (promise.#state === "fulfilled" ? fulfilled : rejected)(promise.#value),
      );
    };
  }

  constructor(executor) {
    if (typeof executor !== "function") throw new TypeError("a promise needs a function");
    const last = scheduler?.lastTimer;
    const outer = Frame.current;
    Frame.current = this.#frame;
    try {
      this.#follow(executor);
    } finally {
      Frame.current = outer;
    }
    if (scheduler?.lastTimer === last + 1) this.#timer = scheduler.timers.get(last + 1);
  }

  // oxlint-disable-next-line no-thenable -- this is a promise
  then(onFulfilled, onRejected) {
    const { promise, resolve, reject } = withResolvers.call(speciesOf(this));
    const frame = claimFrame(promise);
    if (typeof onFulfilled !== "function") frame.isPassive = true;
    this.#subscribe(frame, () => {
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

  /** Registers `react`, which belongs to the current unit of work whoever settles this promise. */
  #subscribe(frame, react) {
    unhandled.delete(this);
    if (this.#state !== "pending") return enqueue(leftover, frame, react);
    frame?.waitFor(this.#frame);
    const reaction = { owner: leftover, number: unit.number, frame, react };
    // Each field costs fuel, so this one is set only when it is needed.
    if (Frame.current?.isCombinator) reaction.combinator = Frame.current;
    return void this.#reactions.push(reaction);
  }

  /** Calls one of the language's combinators, whose result waits for all of its operands. */
  static #combine(combine, isRace = false) {
    const frame = new Frame();
    frame.isCombinator = true;
    if (isRace) frame.isRace = true;
    let result;
    runAs(leftover, frame, () => (result = combine()));
    if (!(#frame in result) || result.#state !== "pending") frame.settle();
    else {
      result.#frame.settle();
      result.#frame = frame;
    }
    return result;
  }

  static all(iterable) {
    return Promise.#combine(() => super.all(iterable));
  }

  static allSettled(iterable) {
    return Promise.#combine(() => super.allSettled(iterable));
  }

  static any(iterable) {
    return Promise.#combine(() => super.any(iterable), true);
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
    const race = Promise.#combine(() => super.race(entrants), true);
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
      if (typeof then === "function") {
        if (!this.#frame.isRelay) this.#frame.hasReturned = true;
        this.#frame.isRelay = true;
        const adopt = (resolve, reject) => {
          const frame = pendingFrame(Reflect.apply(then, value, [resolve, reject]));
          if (frame) frame.isPassive = true;
        };
        enqueue(leftover, this.#frame, () => this.#follow(adopt));
      } else this.#settle("fulfilled", value);
    } catch (error) {
      this.#settle("rejected", error);
    }
  }

  /** Logs a failure of the project's own code that only settled combinators would receive. */
  #warnIfDiscarded() {
    const { place } = this.#frame;
    if (!place || !this.#reactions.every((it) => it.combinator?.isSettled)) return;
    console.warn(
      `the callback or async function at ${place} failed after its Promise.all, race or any had ` +
        "settled, so its work may be incomplete and this error is discarded:",
      this.#value,
    );
  }

  #settle(state, value) {
    this.#state = state;
    this.#value = value;
    if (state === "rejected" && this.#reactions.length === 0) unhandled.set(this, value);
    this.#frame.settle();
    if (this.#reactions.length === 0) return;
    if (state === "rejected") this.#warnIfDiscarded();
    for (const { owner, number, frame, react } of this.#reactions.splice(0)) {
      enqueue(owner ?? leftoverFor(number, frame, this.#frame), frame, react);
    }
  }
}

// The language defines all the rest (all, race, catch, finally, ...) by the constructor and `then`.
Object.setPrototypeOf(Promise, globalThis.Promise);
Object.setPrototypeOf(Promise.prototype, globalThis.Promise.prototype);
