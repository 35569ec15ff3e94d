// The kit's promise.js has no types of its own.

export const Promise: PromiseConstructor;
export function wait(
  value: unknown,
  fulfilled: (value: any) => void,
  rejected: (reason: any) => void,
): void;
export function begin(promise: unknown, place: string | undefined, start: () => void): void;
export function watch<T>(result: T, place: string): T;
