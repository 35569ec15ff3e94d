// Events and abort signals. The timeout of a signal is a weak timer, so it never delays a commit.

import { mayBeDropped } from "../frames.js";
import { captureUnit, queueMicrotask } from "../loop.js";
import { elapsed, scheduler } from "../timers.ts";
import { milliseconds } from "../values.js";
import { expose } from "./expose.ts";

type Listener = ((event: Event) => void) | { handleEvent(event: Event): void };
type ListenerOptions = boolean | { capture?: boolean; once?: boolean; signal?: AbortSignal };

interface Registration {
  listener: Listener;
  once: boolean;
  /** Calls the listener on behalf of the unit of work that last added it. */
  enter(task: () => void): void;
}

/** Stands for a listener in its capturing registration, which is separate from its other one. */
const capturing = new WeakMap<Listener, object>();

/** Returns the object that identifies a listener's registration. */
function keyOf(listener: Listener, options?: ListenerOptions): object {
  if (!(typeof options === "object" ? options?.capture : options)) return listener;
  const key = capturing.get(listener) ?? {};
  capturing.set(listener, key);
  return key;
}

const essential = new WeakSet<Listener>();

/** Marks a listener of the kit, which must run even after `stopImmediatePropagation`. */
export function unstoppable(listener: () => void): () => void {
  essential.add(listener);
  return listener;
}

/** The events whose remaining listeners are skipped. */
const stopped = new WeakSet<Event>();

export class Event {
  readonly type: string;
  readonly bubbles: boolean;
  readonly cancelable: boolean;
  defaultPrevented = false;
  target: EventTarget | null = null;
  currentTarget: EventTarget | null = null;

  constructor(type: string, { bubbles = false, cancelable = false }: EventInit = {}) {
    this.type = String(type);
    this.bubbles = bubbles;
    this.cancelable = cancelable;
  }

  preventDefault(): void {
    this.defaultPrevented = this.cancelable;
  }

  /** Does nothing, because a target has no parent. */
  stopPropagation(): void {}

  stopImmediatePropagation(): void {
    stopped.add(this);
  }
}

export class CustomEvent extends Event {
  readonly detail: unknown;

  constructor(type: string, options: CustomEventInit = {}) {
    super(type, options);
    this.detail = options.detail ?? null;
  }
}

/** Calls a listener. Its exception fails the message, and does not reach the dispatcher. */
function notify(listener: Listener, event: Event): void {
  try {
    if (typeof listener === "function") listener.call(event.target, event);
    else listener.handleEvent(event);
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}

export class EventTarget {
  /** For each type, the listeners in the order in which they were added. */
  readonly #listeners = new Map<string, Map<object, Registration>>();

  addEventListener(type: string, listener: Listener | null, options?: ListenerOptions): void {
    const { once = false, signal = undefined } = (typeof options === "object" && options) || {};
    const listeners = this.#listeners.get(String(type)) ?? new Map<object, Registration>();
    if (!listener || signal?.aborted) return;
    if (this instanceof AbortSignal) mayBeDropped();
    const key = keyOf(listener, options);
    const [known, enter] = [listeners.get(key), captureUnit()];
    if (known) {
      known.enter = enter;
      return;
    }
    this.#listeners.set(String(type), listeners.set(key, { listener, once, enter }));
    const remove = () => listeners.delete(key);
    signal?.addEventListener("abort", unstoppable(remove));
  }

  removeEventListener(type: string, listener: Listener | null, options?: ListenerOptions): void {
    if (listener) this.#listeners.get(String(type))?.delete(keyOf(listener, options));
  }

  dispatchEvent(event: Event): boolean {
    event.target = event.currentTarget = this;
    const listeners = this.#listeners.get(event.type);
    for (const [key, { listener, once, enter }] of Array.from(listeners ?? [])) {
      if (!listeners?.has(key) || (stopped.has(event) && !essential.has(listener))) continue;
      if (once) listeners.delete(key);
      enter(() => notify(listener, event));
    }
    stopped.delete(event);
    event.currentTarget = null;
    return !event.defaultPrevented;
  }
}

let abort: (signal: AbortSignal, reason: unknown) => void;

export class AbortSignal extends EventTarget {
  #onabort: ((event: Event) => void) | null = null;
  readonly #callOnabort = (event: Event): void => this.#onabort?.(event);
  #isAborted = false;
  #reason: unknown;
  /** Aborts the signal if its time has passed, which a timer cannot do while code is running. */
  #refresh: (() => void) | undefined;

  static {
    abort = (signal, reason = new DOMException("This operation was aborted", "AbortError")) => {
      if (signal.#isAborted) return;
      signal.#isAborted = true;
      signal.#reason = reason;
      signal.dispatchEvent(new Event("abort"));
    };
  }

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal();
    abort(signal, reason);
    return signal;
  }

  static timeout(delay: number): AbortSignal {
    const signal = new AbortSignal();
    const period = Number(milliseconds(delay, "timeout"));
    const due = elapsed() + period;
    const expire = () => abort(signal, new DOMException("the operation timed out", "TimeoutError"));
    const timer = scheduler.add("weak", expire, period);
    signal.#refresh = () => void (elapsed() >= due && timer.run());
    return signal;
  }

  static any(signals: Iterable<AbortSignal>): AbortSignal {
    const signal = new AbortSignal();
    const sources = [...signals];
    const first = sources.find((source) => source.aborted);
    if (first) return AbortSignal.abort(first.reason);
    for (const source of sources) {
      const follow = unstoppable(() => abort(signal, source.reason));
      source.addEventListener("abort", follow, { signal });
    }
    signal.#refresh = () => void sources.some((source) => source.aborted);
    return signal;
  }

  get onabort(): ((event: Event) => void) | null {
    return this.#onabort;
  }

  set onabort(listener) {
    this.#onabort = listener;
    this.addEventListener("abort", this.#callOnabort);
  }

  get aborted(): boolean {
    if (!this.#isAborted) this.#refresh?.();
    return this.#isAborted;
  }

  get reason(): unknown {
    return this.aborted ? this.#reason : undefined;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.#reason;
  }
}

export class AbortController {
  readonly signal = new AbortSignal();

  abort(reason?: unknown): void {
    abort(this.signal, reason);
  }
}

expose({ AbortController, AbortSignal, CustomEvent, Event, EventTarget });
