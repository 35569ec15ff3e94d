// Timers, and the part of the event loop that waits for timers and requests.

import { timeLeft } from "oncue:handler/budget@0.1.0";
import { now, subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.12";
import { mayBeDropped } from "./frames.js";
import { toBinding } from "./integers.js";
import { captureUnit, runMicrotasks, setScheduler, unhandled } from "./loop.js";
import { needInstance } from "./snapshot.js";

const NANOSECONDS_PER_MILLISECOND = 1e6;

interface Timer {
  id: number;
  due: number;
  period: number;
  /** A `weak` timer runs only while other work keeps the call alive. */
  kind: "once" | "repeating" | "weak";
  run(): void;
  /** Has the stack of the code that set the timer. */
  origin: Error;
  /** Set by promise.js. Returns true for the timeout of a race that is decided. */
  hasLost?(): boolean;
}

/** Operations that the host performs while the handler does other work. */
export interface Operations {
  isPending(): boolean;
  /** Waits until one operation has ended and returns true, or returns false at the timeout. */
  wait(milliseconds: number | undefined): boolean;
}

function readClock(): number {
  needInstance();
  return Number(now()) / NANOSECONDS_PER_MILLISECOND;
}

/** Returns milliseconds on a monotonic clock that is never behind a fired timer. */
export function elapsed(): number {
  return scheduler.lead() + readClock();
}

/** Converts milliseconds to a duration of WASI. */
export const duration = (milliseconds: number): number | bigint =>
  toBinding(Math.ceil(Math.min(milliseconds, 2 ** 31) * NANOSECONDS_PER_MILLISECOND));

const timeUntil = (timer: Timer): number => Math.max(timer.due - readClock(), 0);

const isWorthWaiting = (timer: Timer): boolean =>
  timer.kind === "repeating" || (timer.kind === "once" && !timer.hasLost?.());

/** Returns an error whose stack says where the timer was set. */
function blame({ origin, period }: Timer, problem: string): Error {
  origin.message = `a timer of ${period} ms ${problem}; await its work or call clearTimeout`;
  return origin;
}

function waitUntilDue(timer: Timer, hasEnded: boolean): void {
  const wait = timeUntil(timer);
  if (hasEnded && wait >= timeLeft()) {
    throw blame(timer, "is left after handle has ended, and is due past the deadline");
  }
  const pollable = subscribeDuration(duration(wait));
  pollable.block();
  pollable[Symbol.dispose]();
}

/** Returns the error for a timer whose work tries to act in a later unit of work. */
function blameLeftover({ origin, period }: Timer): Error {
  origin.message =
    `a timer of ${period} ms outlived its unit of work and tried to act in a later one; ` +
    "clear the timer or remove its abort listener before the unit ends; " +
    "to share a deadline between units, await it in each unit instead of racing it around commit()";
  return origin;
}

class Scheduler {
  readonly timers = new Map<number, Timer>();
  lastTimer = 0;
  operations: Operations | undefined;
  /** The last timer of this call that lost a race and was run before its time. */
  #firedEarly: Timer | undefined;

  add(kind: Timer["kind"], callback: () => void, delay: unknown): Timer {
    const period = Math.max(Number(delay) || 0, 0);
    const due = elapsed() + period;
    const id = ++this.lastTimer;
    const enter = captureUnit(() => blameLeftover(timer));
    const noteFiring = mayBeDropped();
    const run = (): void => {
      noteFiring();
      enter(callback);
    };
    const timer: Timer = { id, due, period, kind, run, origin: new Error() };
    this.timers.set(id, timer);
    return timer;
  }

  /**
   * Returns the milliseconds until a timer that fired early is due. The clocks add them, so that
   * the timer's callback sees its due time without delaying the commit.
   */
  lead(): number {
    return this.#firedEarly ? timeUntil(this.#firedEarly) : 0;
  }

  /** Waits until a timer that fired early is due, so that it has no effect on the host before. */
  catchUp(): void {
    if (!this.#firedEarly) return;
    try {
      waitUntilDue(this.#firedEarly, true);
    } catch (error) {
      // The message must fail even if the callback catches the error.
      unhandled.set(this, error);
      throw error;
    }
    this.#firedEarly = undefined;
  }

  /** Throws if work is pending that belongs to the unit which `verb` is about to end. */
  requireIdle(verb: string): void {
    const timer = this.timers.values().find(isWorthWaiting);
    if (timer) throw blame(timer, `is pending at ${verb}()`);
    if (this.operations?.isPending()) throw new Error(`a fetch is pending at ${verb}(); await it`);
  }

  /** Runs until nothing is left to do. `hasEnded` says whether the handler itself has ended. */
  run(hasEnded: () => boolean): void {
    while (this.timers.size > 0 || this.operations?.isPending()) {
      this.#step(hasEnded());
      runMicrotasks();
    }
    this.#firedEarly = undefined;
  }

  #step(hasEnded: boolean): void {
    let timer: Timer | undefined;
    for (const it of this.timers.values()) if (!timer || it.due < timer.due) timer = it;
    if (this.operations?.isPending()) {
      if (this.operations.wait(timer && timeUntil(timer)) || !timer) return;
    } else if (!timer) {
      return;
    } else if (!hasEnded || this.timers.values().some(isWorthWaiting)) {
      waitUntilDue(timer, hasEnded);
    } else if (timer.kind === "weak") {
      this.timers.delete(timer.id);
      return;
    } else {
      this.#firedEarly = timer;
    }
    if (timer.kind === "repeating") timer.due = elapsed() + timer.period;
    else this.timers.delete(timer.id);
    timer.run();
  }
}

export const scheduler = new Scheduler();
setScheduler(scheduler);

const setter =
  (kind: Timer["kind"]) =>
  (callback: (...values: unknown[]) => void, delay?: number, ...values: unknown[]): number =>
    scheduler.add(kind, () => callback(...values), delay).id;
const clear = (id: number): void => void scheduler.timers.delete(Number(id));

const wallClock = Date.now;
Date.now = (): number => Math.ceil(scheduler.lead()) + wallClock();

Object.assign(globalThis, {
  clearInterval: clear,
  clearTimeout: clear,
  performance: {
    now: elapsed,
    get timeOrigin(): number {
      return Date.now() - elapsed();
    },
  },
  setInterval: setter("repeating"),
  setTimeout: setter("once"),
});
