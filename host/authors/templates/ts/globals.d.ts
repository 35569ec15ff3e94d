// The globals that globals.js adds to the language's own.

declare const console: Record<
  "trace" | "debug" | "log" | "info" | "warn" | "error",
  (...values: unknown[]) => void
>;

declare const crypto: {
  getRandomValues<T extends ArrayBufferView>(array: T): T;
  randomUUID(): string;
};

declare function queueMicrotask(task: () => void): void;
declare function setTimeout(callback: (value: void) => void, delay?: number): number;
declare function setTimeout<T extends unknown[]>(
  callback: (...values: T) => void,
  delay: number,
  ...values: T
): number;
declare const setInterval: typeof setTimeout;
declare function clearTimeout(id: number | undefined): void;
declare const clearInterval: typeof clearTimeout;

declare class TextEncoder {
  encode(text?: string): Uint8Array;
}

declare class TextDecoder {
  constructor(label?: "utf-8" | "utf8", options?: { fatal?: boolean; ignoreBOM?: boolean });
  decode(bytes?: ArrayBuffer | ArrayBufferView): string;
}

declare const performance: { now(): number; readonly timeOrigin: number };

declare class AbortSignal {
  private constructor();
  static timeout(milliseconds: number): AbortSignal;
  readonly aborted: boolean;
  throwIfAborted(): void;
}

declare class URL {
  constructor(url: string | URL, base?: string | URL);
  static canParse(url: string | URL, base?: string | URL): boolean;
  readonly origin: string;
  readonly searchParams: URLSearchParams;
  href: string;
  protocol: string;
  username: string;
  password: string;
  host: string;
  hostname: string;
  port: string;
  pathname: string;
  search: string;
  hash: string;
}

declare class URLSearchParams {
  constructor(from?: string | Record<string, string> | Iterable<[string, string]>);
  readonly size: number;
  get(name: string): string | null;
  getAll(name: string): string[];
  has(name: string, value?: string): boolean;
  set(name: string, value: string): void;
  append(name: string, value: string): void;
  delete(name: string, value?: string): void;
  sort(): void;
  forEach(visit: (value: string, name: string) => void): void;
  keys(): IterableIterator<string>;
  values(): IterableIterator<string>;
  entries(): IterableIterator<[string, string]>;
  [Symbol.iterator](): IterableIterator<[string, string]>;
}

interface RequestInit {
  signal?: AbortSignal | null;
  method?: string;
  headers?: Record<string, string> | Iterable<[string, string]>;
  body?: string | URLSearchParams | ArrayBuffer | ArrayBufferView | null;
}

interface Response {
  readonly status: number;
  readonly ok: boolean;
  readonly headers: { get(name: string): string | null; has(name: string): boolean };
  bytes(): Promise<Uint8Array>;
  arrayBuffer(): Promise<ArrayBuffer>;
  text(): Promise<string>;
  json(): Promise<unknown>;
}

/** Asks an origin of the manifest's `grants.http`. No redirect is followed. */
declare function fetch(url: string | URL, options?: RequestInit): Promise<Response>;
