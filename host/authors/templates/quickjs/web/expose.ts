/**
 * Makes classes global. Packages recognise them by `name` and `Symbol.toStringTag`, and the bundler
 * may have renamed them.
 */
export function expose(classes: Record<string, { prototype: object }>): void {
  for (const [name, it] of Object.entries(classes)) {
    Object.defineProperty(it, "name", { value: name });
    Object.defineProperty(it.prototype, Symbol.toStringTag, { value: name, configurable: true });
  }
  Object.assign(globalThis, classes);
}
