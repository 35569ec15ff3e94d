// The event loop: microtasks and timers, run to their end within one call of the handler.

import { timeLeft } from "oncue:handler/budget@0.1.0";
import { now, subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.12";
import { toBinding } from "./integers.js";
import { needInstance } from "./snapshot.js";

export const NANOSECONDS_PER_MILLISECOND = 1e6;

let microtasks = [];
/** Microtasks whose turn has come, the next one last. */
let running = [];
export const timers = new Map();
export let lastTimer = 0;

/** Rejected promises that nobody has looked at yet, with their reasons. */
export const unhandled = new Map();

/** Milliseconds on a clock that never goes back. */
export function elapsed() {
  needInstance();
  return Number(now()) / NANOSECONDS_PER_MILLISECOND;
}

export function queueMicrotask(task) {
  needInstance();
  microtasks.push(task);
}

function addTimer(repeats, callback, delay, values) {
  const period = Math.max(Number(delay) || 0, 0);
  const due = elapsed() + period;
  const id = ++lastTimer;
  const run = () => callback(...values);
  timers.set(id, { id, due, period, repeats, run, origin: new Error() });
  return id;
}

export const setTimeout = (callback, delay, ...values) => addTimer(false, callback, delay, values);
export const setInterval = (callback, delay, ...values) => addTimer(true, callback, delay, values);
export const clearTimeout = (id) => void timers.delete(id);

/** False for the time-out of a race that is decided; promise.js sets `hasLost`. */
const isWorthWaiting = (timer) => timer.repeats || !timer.hasLost?.();

/** An error whose stack says where the timer was set. */
function blame({ origin, period }, problem) {
  origin.message = `a timer of ${period} ms ${problem}; await its work or call clearTimeout`;
  return origin;
}

/** Blocks until a pollable of WASI is ready, and frees it. */
export function waitFor(pollable) {
  pollable.block();
  pollable[Symbol.dispose]();
}

/** Throws what a microtask throws, or an unhandled rejection. A microtask may call this too. */
function runMicrotasks() {
  while (running.length > 0 || microtasks.length > 0) {
    if (running.length === 0) {
      running = microtasks.reverse();
      microtasks = [];
    }
    running.pop()();
  }
  if (unhandled.size > 0) throw unhandled.values().next().value;
}

/** Before a commit or a backout: finishes the unit's work, or fails the whole call. */
export function finishUnit(verb) {
  try {
    runMicrotasks();
    const timer = timers.values().find(isWorthWaiting);
    if (timer) throw blame(timer, `is pending at ${verb}()`);
  } catch (error) {
    // Catching it must not let a later commit pass.
    unhandled.set(finishUnit, error);
    throw error;
  }
}

function waitUntilDue(timer, hasEnded) {
  const wait = Math.max(timer.due - elapsed(), 0);
  if (hasEnded && wait >= timeLeft()) {
    throw blame(timer, "is left after handle has ended, and is due past the deadline");
  }
  waitFor(subscribeDuration(toBinding(Math.ceil(wait * NANOSECONDS_PER_MILLISECOND))));
}

/** The last timer of this call that lost a race and was run before its time. */
let firedEarly = null;

/** Before a call of the host: what a timer does there is not done before the timer's time. */
export function catchUpWithTimers() {
  if (firedEarly) waitUntilDue(firedEarly, true);
}

/** Runs until nothing is left to do. `hasEnded` says whether the handler itself is through. */
export function runToEnd(hasEnded) {
  for (runMicrotasks(); timers.size > 0; runMicrotasks()) {
    const timer = timers.values().reduce((first, it) => (it.due < first.due ? it : first));
    if (!hasEnded() || timers.values().some(isWorthWaiting)) waitUntilDue(timer, hasEnded());
    else firedEarly = timer;
    if (timer.repeats) timer.due = elapsed() + timer.period;
    else timers.delete(timer.id);
    timer.run();
  }
  firedEarly = null;
}
