// The event loop: microtasks and timers, run to their end within one call of the handler.

import { now, subscribeDuration } from "wasi:clocks/monotonic-clock@0.2.12";
import { needInstance } from "./snapshot.js";

const NANOSECONDS_PER_MILLISECOND = 1e6;

let microtasks = [];
const timers = new Map();
let lastTimer = 0;

/** Rejected promises that nobody has looked at yet, with their reasons. */
export const unhandled = new Map();

export function queueMicrotask(task) {
  needInstance();
  microtasks.push(task);
}

function addTimer(repeats, callback, delay, values) {
  needInstance();
  const period = Math.ceil(Math.max(Number(delay) || 0, 0) * NANOSECONDS_PER_MILLISECOND);
  const id = ++lastTimer;
  timers.set(id, { id, due: now() + period, period, repeats, run: () => callback(...values) });
  return id;
}

export const setTimeout = (callback, delay, ...values) => addTimer(false, callback, delay, values);
export const setInterval = (callback, delay, ...values) => addTimer(true, callback, delay, values);
export const clearTimeout = (id) => void timers.delete(id);

/** Blocks until a pollable of WASI is ready, and frees it. */
export function waitFor(pollable) {
  pollable.block();
  pollable[Symbol.dispose]();
}

/** Runs until nothing is left to do. Throws what a callback throws, or an unhandled rejection. */
export function runToEnd() {
  for (;;) {
    while (microtasks.length > 0) {
      const due = microtasks;
      microtasks = [];
      for (const task of due) task();
    }
    if (unhandled.size > 0) throw unhandled.values().next().value;
    if (timers.size === 0) return;
    const timer = [...timers.values()].reduce((first, it) => (it.due < first.due ? it : first));
    waitFor(subscribeDuration(Math.max(timer.due - now(), 0)));
    if (timer.repeats) timer.due = now() + timer.period;
    else timers.delete(timer.id);
    timer.run();
  }
}
