// Records which asynchronous code started or awaits which other code. When a unit of work ends,
// this decides which code continues in the next unit, and which code was never awaited.

/** The work that settles one promise: an async function, a `then` callback or an executor. */
export class Frame {
  /** The frame of the running code, or null. */
  static current = null;

  /** The frame whose code started this frame. */
  parent = Frame.current;
  /** The frames that wait for this frame, and the unsettled frames that it waits for. */
  waiters = null;
  sources = null;
  /** An executor or a combinator is assumed to wait for all the work that it starts. */
  isRelay = true;
  isSettled = false;
  // These are rarely set, and have no initial value because each field costs fuel:
  // - `place`, the file and line of an async function or `then` call in the project's own files;
  // - `isCallback`, if that place is a `then` call;
  // - `continuesIn`, the unit into which a commit or backout has carried the frame;
  // - `isCombinator`, for `Promise.race` and the like, and `isRace` if one operand is enough;
  // - `isPassive`, for `catch` and promise adoption, which only pass a fulfilment on;
  // - `hasReturned`, if a function or callback has become a relay by returning a promise;
  // - `droppable`, the number of its abort listeners and of its timers that have not fired.

  constructor() {
    if (this.parent?.isRelay) this.parent.waitFor(this);
  }

  waitFor(source) {
    if (source.isSettled) return;
    (source.waiters ??= []).push(this);
    (this.sources ??= new Set()).add(source);
  }

  /** Drops the links that would let a long loop retain all of its frames. */
  settle() {
    this.isSettled = true;
    if (this.place) suspended.delete(this);
    if (this.waiters) for (const waiter of this.waiters) waiter.sources?.delete(this);
    this.waiters = this.sources = null;
    while (this.parent?.isSettled) this.parent = this.parent.parent;
  }
}

/** The project's own async functions and `then` calls that began in this unit and are pending. */
export const suspended = new Set();

/**
 * Records that the running code waits for something that may deliberately never happen. Returns a
 * function to call if it does happen.
 */
export function mayBeDropped() {
  const frame = Frame.current;
  if (!frame) return () => {};
  frame.droppable = (frame.droppable ?? 0) + 1;
  let isCounted = true;
  return () => {
    if (isCounted) frame.droppable--;
    isCounted = false;
  };
}

/** Returns `first` and the frames that can be reached from it through `next`. */
function reachable(first, next) {
  const found = new Set([first]);
  for (const frame of found) for (const it of next(frame) ?? []) if (it) found.add(it);
  return [...found];
}

/** Lets the running code, its callers and the code that awaits them continue in unit `number`. */
export function carryInto(number) {
  if (!Frame.current) return;
  const chain = reachable(Frame.current, ({ parent, waiters }) => [parent, ...(waiters ?? [])]);
  for (const frame of chain) frame.continuesIn = number;
}

/** Returns whether `frame` is a combinator, or the callback that one has added to an operand. */
const isCombining = (frame) => frame.isCombinator || frame.parent?.isCombinator;

/** Returns whether `frame` is a function or `then` callback from outside the project's files. */
const isForeign = (frame) =>
  (!frame.isRelay || frame.hasReturned) && !frame.place && !frame.isPassive && !isCombining(frame);

/** Returns whether `frame` waits for a timer or an abort signal. */
const waitsForDroppable = (frame) =>
  reachable(frame, (it) => it.sources).some((it) => it.isRelay && it.droppable > 0);

/**
 * Returns whether the code that waits for `callback` may abandon it. That applies to a package, and
 * to a race against a timer or an abort signal if the project's code waits for the race.
 */
function mayBeAbandoned(callback, next) {
  // A package that awaits an async function of the project does not excuse that function's work.
  const waiters = reachable(callback, (it) => (it.place && !it.isCallback ? null : it.waiters))
    .slice(1)
    .filter((it) => it.continuesIn !== next);
  if (waiters.some(isForeign)) return true;
  return waiters.some((it) => it.place) && waiters.some((it) => it.isRace && waitsForDroppable(it));
}

/** Throws if a function would lose its remaining work in the commit before unit `next`. */
export function requireAwaited(next) {
  if (suspended.size === 0) return;
  for (const frame of suspended) {
    if (frame.continuesIn === next) continue;
    const above = reachable(frame, (it) => it.waiters);
    if (above.some((it) => it.isCombinator && it.isSettled)) continue;
    if (waitsForDroppable(frame) || (frame.isCallback && mayBeAbandoned(frame, next))) continue;
    const below = reachable(frame, (it) => it.sources);
    const problem =
      `the callback or async function at ${frame.place} is still waiting at the commit, so its ` +
      "work is not part of this unit of work; await its call, and settle what it waits for";
    // A hand-written race or timeout may have abandoned the function on purpose.
    const isCertain = !above.some((it) => it.isSettled) && !below.some((it) => it.droppable > 0);
    if (isCertain) throw new Error(problem);
    console.warn(problem);
  }
  suspended.clear();
}
