// The parts of WASI and of untyped packages that the kit's runtime uses.

/** The version of componentize-qjs, which bundle.js defines. */
declare const ONCUE_BINDING: string;

declare module "wasi:clocks/monotonic-clock@0.2.12" {
  import type { Pollable } from "stub:io/poll@0.2.11";

  export function now(): number | bigint;
  export function subscribeDuration(nanoseconds: number | bigint): Pollable;
}

declare module "stub:clocks/monotonic-clock@0.2.11" {
  export * from "wasi:clocks/monotonic-clock@0.2.12";
}

declare module "wasi:random/random@0.2.12" {
  export function getRandomBytes(length: number | bigint): Uint8Array;
}

declare module "stub:io/poll@0.2.11" {
  export interface Pollable extends Disposable {
    block(): void;
  }

  export function poll(pollables: Pollable[]): ArrayLike<number>;
}

declare module "stub:http/types@0.2.11" {
  import type { Pollable } from "stub:io/poll@0.2.11";

  type Variant = { tag: string; val?: unknown };

  class Resource {
    [Symbol.dispose](): void;
  }

  interface InputStream extends Resource {
    read(length: number | bigint): Uint8Array;
    subscribe(): Pollable;
  }

  interface OutputStream extends Resource {
    checkWrite(): number | bigint;
    write(bytes: Uint8Array): void;
    flush(): void;
    subscribe(): Pollable;
  }

  export class Fields extends Resource {
    append(name: string, value: Uint8Array): void;
    entries(): [string, Uint8Array][];
  }

  export class OutgoingBody extends Resource {
    static finish(body: OutgoingBody, trailers: null): void;
    write(): OutputStream;
  }

  export class OutgoingRequest extends Resource {
    constructor(headers: Fields);
    setMethod(method: Variant): void;
    setScheme(scheme: Variant): void;
    setAuthority(authority: string): void;
    setPathWithQuery(path: string): void;
    body(): OutgoingBody;
  }

  export interface IncomingResponse extends Resource {
    status(): number;
    headers(): Fields;
    consume(): Resource & { stream(): InputStream };
  }

  export interface FutureIncomingResponse extends Resource {
    subscribe(): Pollable;
    get(): { val: { tag: "ok"; val: IncomingResponse } | { tag: "err"; val: Variant } };
  }

  export function httpErrorCode(error: Resource): Variant | null;
}

declare module "stub:http/outgoing-handler@0.2.11" {
  import type { FutureIncomingResponse, OutgoingRequest } from "stub:http/types@0.2.11";

  export function handle(request: OutgoingRequest, options: null): FutureIncomingResponse;
}

declare module "whatwg-url" {
  export const URL: typeof globalThis.URL;
  export const URLSearchParams: typeof globalThis.URLSearchParams;
}
