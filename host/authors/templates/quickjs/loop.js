// The event loop, which runs to its end within one call of the handler. This part has the
// microtasks. Timers and requests are in timers.ts, which only a handler that uses them has.

let microtasks = [];
/** Microtasks whose turn has come, the next one last. */
let running = [];

/** Rejected promises that nobody has looked at yet, with their reasons. */
export const unhandled = new Map();

/** Work that must be ended before a commit, such as an open transaction, each with its error. */
export const unfinished = new Map();

/** Identifies the unit of work. The number changes with each call, commit and backout. */
export const unit = { number: 0 };

/**
 * The scheduler of timers.ts, or null.
 * @type {typeof import("./timers.ts").scheduler | null}
 */
export let scheduler = null;

export function setScheduler(value) {
  scheduler = value;
}

/**
 * Set while code runs for a timer of an earlier unit of work. Returns the error for that timer.
 * @type {(() => Error) | null}
 */
export let leftover = null;

/** Calls `task` with `leftover` set to `value`. */
export function runAs(value, task) {
  const outer = leftover;
  leftover = value;
  try {
    task();
  } finally {
    leftover = outer;
  }
}

/**
 * Returns the function through which to call a reaction or listener that is registered now. A unit
 * of work may wait for an earlier unit's timer, so its own callbacks do not inherit `leftover`.
 * @returns {(task: () => void) => void}
 */
export function captureUnit() {
  const [owner, number] = [leftover, unit.number];
  return (task) => runAs(owner ?? (number === unit.number ? null : leftover), task);
}

/** Fails the whole call if the running code belongs to an earlier unit of work. */
export function refuseLeftover() {
  if (!leftover) return;
  const error = leftover();
  // Catching it must not let a later commit pass.
  unhandled.set(refuseLeftover, error);
  throw error;
}

export function queueMicrotask(task) {
  microtasks.push(leftover ? runAs.bind(null, leftover, task) : task);
}

/** Throws what a microtask throws, or an unhandled rejection. A microtask may call this too. */
export function runMicrotasks() {
  while (running.length > 0 || microtasks.length > 0) {
    if (running.length === 0) {
      running = microtasks.reverse();
      microtasks = [];
    }
    running.pop()();
  }
  if (unhandled.size > 0) throw unhandled.values().next().value;
}

/** Forgets the work of modules whose evaluation at build time was abandoned. */
export function discardMicrotasks() {
  [microtasks, running] = [[], []];
  unhandled.clear();
  unfinished.clear();
}

/** Before a commit or a backout: finishes the unit's work, or fails the whole call. */
export function finishUnit(verb) {
  try {
    runMicrotasks();
    scheduler?.requireIdle(verb);
    if (unfinished.size > 0) throw unfinished.values().next().value;
  } catch (error) {
    // Catching it must not let a later commit pass.
    unhandled.set(finishUnit, error);
    throw error;
  }
  unit.number++;
}

/** Runs until nothing is left to do. `hasEnded` says whether the handler itself is through. */
export function runToEnd(hasEnded) {
  runMicrotasks();
  scheduler?.run(hasEnded);
  if (unfinished.size > 0) throw unfinished.values().next().value;
}
