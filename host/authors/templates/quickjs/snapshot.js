// A component starts from a snapshot, taken at build time after the modules have been evaluated.
// A random number or a time in it would be the same for every message, so modules that ask for one
// are left out of the snapshot and evaluated in each instance.

import { discardMicrotasks, runMicrotasks } from "./loop.js";

export let isBuilding = true;
let wasAsked = false;

/** Called by all that only a running instance can answer. */
export function needInstance() {
  if (!isBuilding) return;
  wasAsked = true;
  throw new Error("not available at build time");
}

/**
 * Makes `Date` refuse to read the clock at build time, and returns its traps. The proxy stays after
 * the build, because modules keep references to it and compare them with `Date`.
 */
function guardClock() {
  const { now } = Date;
  Date.now = () => needInstance() ?? now();
  const traps = {
    apply: (target) => needInstance() ?? target(),
    construct(target, parts, derived) {
      if (parts.length === 0) needInstance();
      return Reflect.construct(target, parts, derived);
    },
  };
  globalThis.Date = Date.prototype.constructor = new Proxy(Date, traps);
  return traps;
}

/**
 * Saves the properties of the global object, of its values and of their prototypes. Returns a
 * function that restores them.
 */
function saveGlobals() {
  const saved = new Map();
  const save = (it) => {
    if (Object(it) === it) saved.set(it, Object.getOwnPropertyDescriptors(it));
  };
  save(globalThis);
  for (const { value } of Object.values(saved.get(globalThis))) {
    save(value);
    save(value?.prototype);
  }
  return () => {
    for (const [object, properties] of saved) {
      for (const key of Reflect.ownKeys(object)) {
        if (!Object.hasOwn(properties, key)) Reflect.deleteProperty(object, key);
      }
      for (const key of Reflect.ownKeys(properties)) {
        Reflect.defineProperty(object, key, properties[key]);
      }
    }
  };
}

/** What `evaluate` answers at build time, or undefined if it needs an instance. */
export function snapshot(evaluate) {
  const traps = guardClock();
  const restoreGlobals = saveGlobals();
  wasAsked = false;
  try {
    const evaluated = evaluate();
    runMicrotasks();
    return wasAsked ? undefined : evaluated;
  } catch (error) {
    if (!wasAsked) throw error;
  } finally {
    isBuilding = false;
    discardMicrotasks();
    delete traps.apply;
    delete traps.construct;
    // The next evaluation would wrap this one's wrappers, and add its listeners to this one's.
    if (wasAsked) restoreGlobals();
  }
}
