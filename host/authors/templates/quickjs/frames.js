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
  // - `isCombinator`, for `Promise.race` and the like;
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

/** Throws if a function would lose its remaining work in the commit before unit `next`. */
export function requireAwaited(next) {
  if (suspended.size === 0) return;
  for (const frame of suspended) {
    if (frame.continuesIn === next) continue;
    const above = reachable(frame, (it) => it.waiters);
    if (above.some((it) => it.isCombinator && it.isSettled)) continue;
    // The code that waits for a callback is checked in its place.
    if (frame.isCallback && !above.slice(1).every(isCombining)) continue;
    const below = reachable(frame, (it) => it.sources);
    if (below.some((it) => it.isRelay && it.droppable > 0)) continue;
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
