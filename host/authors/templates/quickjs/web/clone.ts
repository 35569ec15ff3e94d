// structuredClone. The polyfills on npm lose -0, the bounds of a DataView and shared buffers.

/** The copy of each object that was already visited. */
type Copies = Map<unknown, unknown>;

const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];

function refuse(what: string): never {
  throw new DOMException(`${what} could not be cloned`, "DataCloneError");
}

/** Returns the name of an object's built-in class, without adding that class to the bundle. */
function builtInClass(value: object): string | undefined {
  const tag = Reflect.get(value, Symbol.toStringTag);
  if (typeof tag !== "string") return undefined;
  const type = Reflect.get(globalThis, tag);
  const isGlobal = typeof type === "function" && value instanceof type;
  return isGlobal || /^(Promise|Generator|Iterator Helper|.* Iterator)$/.test(tag) ? tag : undefined;
}

function copyView(view: ArrayBufferView, copies: Copies): ArrayBufferView {
  // The tag names the built-in type, even for a subclass such as Buffer.
  const type = Reflect.get(globalThis, Reflect.get(view, Symbol.toStringTag));
  const length = view instanceof DataView ? view.byteLength : Reflect.get(view, "length");
  return new type(copy(view.buffer, copies), view.byteOffset, length);
}

/** Returns the copy of an object that cannot contain itself, or undefined for other objects. */
function copyLeaf(value: object, copies: Copies): object | undefined {
  if (value instanceof Date) return new Date(value.getTime());
  if (value instanceof RegExp) return new RegExp(value.source, value.flags);
  if (value instanceof ArrayBuffer) return value.slice(0);
  if (ArrayBuffer.isView(value)) return copyView(value, copies);
  const isBoxed = [Boolean, Number, String, BigInt].some((type) => value instanceof type);
  if (isBoxed) return Object(value.valueOf());
  if (value instanceof DOMException) return new DOMException(value.message, value.name);
  const name = builtInClass(value);
  if (name === undefined || name === "Map" || name === "Set") return undefined;
  const file = value as File;
  if (name === "Blob") return new Blob([file], file);
  if (name === "File") return new File([file], file.name, file);
  // A key is frozen. Other classes have internal state, which a copy of their properties lacks.
  return name === "CryptoKey" ? value : refuse(`a ${name}`);
}

function emptyLike(value: object): object {
  if (Array.isArray(value)) return Object.assign([], { length: value.length });
  if (value instanceof Map) return new Map();
  if (value instanceof Set) return new Set();
  if (!(value instanceof Error)) return {};
  const type = ERRORS.find(({ name }) => name === value.name) ?? Error;
  return new type(value.message);
}

function fill(target: object, source: object, copies: Copies): void {
  if (source instanceof Map && target instanceof Map) {
    for (const [key, value] of source) target.set(copy(key, copies), copy(value, copies));
  } else if (source instanceof Set && target instanceof Set) {
    for (const value of source) target.add(copy(value, copies));
  } else {
    const enumerable = !(source instanceof Error);
    const keys = enumerable ? Object.keys(source) : ["stack", "cause"].filter((it) => it in source);
    for (const key of keys) {
      // An assignment would treat the key __proto__ as the prototype.
      const value = copy(Reflect.get(source, key), copies);
      Object.defineProperty(target, key, { value, enumerable, writable: true, configurable: true });
    }
  }
}

function copy(value: unknown, copies: Copies): unknown {
  if (typeof value === "function" || typeof value === "symbol") refuse(`a ${typeof value}`);
  if (typeof value !== "object" || value === null) return value;
  if (copies.has(value)) return copies.get(value);
  const leaf = copyLeaf(value, copies);
  const target = leaf ?? emptyLike(value);
  copies.set(value, target);
  if (!leaf) fill(target, value, copies);
  return target;
}

function structuredClone(value: unknown, options?: StructuredSerializeOptions): unknown {
  if (options?.transfer?.length) throw new TypeError("structuredClone cannot transfer here");
  return copy(value, new Map());
}

Object.assign(globalThis, { structuredClone });
