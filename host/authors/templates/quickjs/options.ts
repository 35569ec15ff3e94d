// Reads the objects that a handler passes to the kit. Spreading such an object is not enough,
// because that drops its inherited properties and the getters of its class.

/**
 * Copies the options in `names`, wherever the object defines them. Its other fields are copied too,
 * so that a later check can refuse a misspelled option.
 */
export function copyOptions<T extends object>(options: T, names: readonly (keyof T)[]): T {
  const copy = { ...options };
  for (let at = 0; at < names.length; at++) {
    const name = names[at];
    const value = name in copy ? undefined : options?.[name];
    if (value !== undefined) copy[name] = value;
  }
  return copy;
}

/** Returns the name of a getter or an inherited value, which `Object.entries` would omit. */
export function inheritedField(object: object): string | undefined {
  let parent: object | null = Object.getPrototypeOf(object);
  while (parent !== null && parent !== Object.prototype) {
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(parent))) {
      if (typeof value !== "function" && !Object.hasOwn(object, name)) return name;
    }
    parent = Object.getPrototypeOf(parent);
  }
  return undefined;
}
