// Lets libraries recognise async functions, which bundle.js rewrites as plain ones. A library that
// takes an async function for a plain one passes it a callback, and waits for that forever.

const { bind, toString } = Function.prototype;

/** The engine's prototypes, by the string that begins the body of a rewritten function. */
const PROTOTYPES = Function(`return {
  call: Object.getPrototypeOf(async function () {}),
  generate: Object.getPrototypeOf(async function* () {}),
}`)();

/** Comments, strings, brackets and arrows: enough to find the end of a parameter list. */
const TOKENS = /\/\/.*|\/\*[^]*?\*\/|(["'`])(?:\\[^]|(?!\1)[^\\])*\1|=>|[()[\]{}]/g;
const REWRITTEN_BODY = /^(?:=>\s*)?\{\s*"oncue:(call|generate)"/;

/**
 * Returns the prototype that a function had before it was rewritten, or null if it was not.
 * @param {string} source
 * @returns {object | null}
 */
function prototypeInSource(source) {
  if (!source.includes("oncue:")) return null;
  let depth = 0;
  for (const { 0: token, index } of source.matchAll(TOKENS)) {
    if (depth === 0 && (token === "=>" || token === "{")) {
      return (
        PROTOTYPES[/** @type {string} */ (REWRITTEN_BODY.exec(source.slice(index))?.[1])] ?? null
      );
    }
    if ("([{".includes(token)) depth++;
    if (")]}".includes(token)) depth--;
  }
  return null;
}

const known = new WeakMap();
/** The target of each bound function or proxy, which has no source of its own. */
const targets = new WeakMap();

/**
 * @param {unknown} value
 * @returns {Record<PropertyKey, unknown> | null}
 */
function asyncPrototypeOf(value) {
  if (typeof value !== "function") return null;
  if (targets.has(value)) return asyncPrototypeOf(targets.get(value));
  if (!known.has(value)) known.set(value, prototypeInSource(toString.call(value)));
  return known.get(value);
}

Function.prototype.bind = function (...values) {
  const bound = bind.apply(this, values);
  targets.set(bound, this);
  return bound;
};

/**
 * @template {object} T
 * @param {T} proxy
 * @param {object} target
 */
function noteProxy(proxy, target) {
  if (typeof target === "function") targets.set(proxy, target);
  return proxy;
}

const { revocable } = Proxy;
Proxy.revocable = (target, traps) => {
  const result = revocable(target, traps);
  noteProxy(result.proxy, target);
  return result;
};
globalThis.Proxy = new Proxy(Proxy, {
  construct: (Plain, [target, traps]) => noteProxy(new Plain(target, traps), target),
});

for (const owner of [Object, Reflect]) {
  const plain = owner.getPrototypeOf;
  owner.getPrototypeOf = (/** @type {object} */ value) => {
    const prototype = plain(value);
    return prototype === Function.prototype ? (asyncPrototypeOf(value) ?? prototype) : prototype;
  };
}

for (const key of ["constructor", Symbol.toStringTag]) {
  const plain = Function.prototype[/** @type {keyof Function} */ (key)];
  Object.defineProperty(Function.prototype, key, {
    configurable: true,
    get() {
      return asyncPrototypeOf(this)?.[key] ?? plain;
    },
    set(value) {
      const ordinary = { value, configurable: true, enumerable: true, writable: true };
      Reflect.defineProperty(this, key, ordinary);
    },
  });
}

const EngineAsyncFunction = PROTOTYPES.call.constructor;

/** @param {string[]} parts */
function compile(parts) {
  try {
    return Function(...parts);
  } catch (cause) {
    // This throws if the source has an error other than its use of `await`.
    EngineAsyncFunction(...parts);
    const problem = "await is not supported in code that is compiled at run time; use then()";
    throw new SyntaxError(problem, { cause });
  }
}

// The engine's own constructor makes functions that use the engine's promises.
/** @param {string[]} parts */
function AsyncFunction(...parts) {
  const plain = compile(parts);
  /** @type {(this: unknown, ...values: unknown[]) => Promise<unknown>} */
  return async function (...values) {
    return plain.apply(this, values);
  };
}
AsyncFunction.prototype = PROTOTYPES.call;
Object.defineProperty(PROTOTYPES.call, "constructor", { value: AsyncFunction });

for (const prototype of Object.values(PROTOTYPES)) {
  Object.defineProperty(prototype.constructor, Symbol.hasInstance, {
    value: (/** @type {unknown} */ it) =>
      typeof it === "function" && Object.getPrototypeOf(it) === prototype,
  });
}
