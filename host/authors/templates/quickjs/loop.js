// The event loop, which runs to its end within one call of the handler. This part has the
// microtasks. Timers and requests are in timers.ts, which only a handler that uses them has.

import { Frame, carryInto, requireAwaited, suspended } from "./frames.js";

let microtasks = [];
/** Microtasks whose turn has come, the next one last. */
let running = [];

/** Rejected promises that nobody has looked at yet, with their reasons. */
export const unhandled = new Map();

/** Work that must be ended before a commit, such as an open transaction, each with its error. */
export const unfinished = new Map();

/** Identifies the unit of work. It is 0 at module load, and grows with each call and each unit. */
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
 * Set while code of an earlier unit of work runs. Returns the error for that code.
 * @type {(() => Error) | null}
 */
export let leftover = null;

/** Calls `task` in `frame`, with `leftover` set to `value`. */
export function runAs(value, frame, task) {
  const outer = leftover;
  const outerFrame = Frame.current;
  leftover = value;
  Frame.current = frame;
  try {
    task();
  } finally {
    leftover = outer;
    Frame.current = outerFrame;
  }
}

/** Returns the error for a callback of `frame` that tries to act in a later unit of work. */
function blameCallback(frame) {
  const isFunction = frame?.place && !frame.isCallback;
  const culprit = isFunction ? `the async function at ${frame.place}` : "a callback or listener";
  return new Error(
    `${culprit} outlived its unit of work and tried to act in a later one; ` +
      "await its work or remove the listener before the unit ends",
  );
}

/**
 * Returns the value of `leftover` for a callback that `frame` registered in unit `number`, and that
 * the running code triggers. `source` is the frame of the promise that the callback waits for.
 */
export function leftoverFor(number, frame, source) {
  if (number === unit.number) return null;
  // A callback from module load belongs to no unit, so it acts for the code that triggers it.
  if (leftover || number === 0 || source?.continuesIn === unit.number) return leftover;
  return () => blameCallback(frame);
}

/**
 * Returns the function through which to call a listener or timer that is registered now.
 * @param {() => Error} [blame] Returns the error for acting in a later unit of work.
 * @returns {(task: () => void) => void}
 */
export function captureUnit(blame) {
  const [owner, frame] = [leftover, Frame.current];
  // A timer from module load runs in the first call.
  const number = blame ? Math.max(unit.number, 1) : unit.number;
  return (task) => {
    const late = leftoverFor(number);
    runAs(owner ?? (late && (blame ?? late)), frame, task);
  };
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
  enqueue(leftover, Frame.current, task);
}

/** Queues a microtask that runs as in `runAs`. */
export function enqueue(value, frame, task) {
  microtasks.push(runAs.bind(null, value, frame, task));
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
  suspended.clear();
}

/** Before a commit or a backout: finishes the unit's work, or fails the whole call. */
export function finishUnit(verb) {
  try {
    runMicrotasks();
    scheduler?.requireIdle(verb);
    if (unfinished.size > 0) throw unfinished.values().next().value;
    carryInto(unit.number + 1);
    if (verb === "backout") suspended.clear();
    else requireAwaited(unit.number + 1);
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
