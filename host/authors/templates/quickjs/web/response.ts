// The Response class of the Fetch standard.

import { Body, Content, contentOfBody } from "./body.ts";
import { expose } from "./expose.ts";
import { Headers, type HeadersInit } from "./headers.ts";

export const WITHOUT_BODY = [204, 205, 304];
export const REDIRECTS = [301, 302, 303, 307, 308];

interface ResponseInit {
  status?: number;
  statusText?: string;
  headers?: HeadersInit;
}

interface Facts {
  status: number;
  statusText: string;
  type: "default" | "basic" | "error";
  url: string;
  redirected: boolean;
}

/** Sets the properties of a response that its constructor does not accept, and returns it. */
export let withFacts: (response: Response, facts: Partial<Facts>) => Response;

export class Response extends Body {
  readonly #facts: Facts;

  static {
    withFacts = (response, facts) => {
      Object.assign(response.#facts, facts);
      return response;
    };
  }

  constructor(body?: unknown, init?: ResponseInit | null) {
    const { status: code = 200, statusText = "", headers: given } = init ?? {};
    const status = Math.trunc(code);
    if (!(status >= 200 && status <= 599)) throw new RangeError("status must be from 200 to 599");
    const headers = new Headers(given);
    const content = Content.of(body, headers);
    if (content && WITHOUT_BODY.includes(status)) {
      throw new TypeError(`a response with status ${status} cannot have a body`);
    }
    super(headers, content);
    this.#facts = { status, statusText, type: "default", url: "", redirected: false };
  }

  static error(): Response {
    return withFacts(new Response(), { status: 0, type: "error" });
  }

  static json(value: unknown, init: ResponseInit = {}): Response {
    const text = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`JSON cannot hold ${typeof value}`);
    const headers = new Headers(init.headers);
    if (!headers.has("content-type")) headers.set("content-type", "application/json");
    return new Response(text, { status: init.status, statusText: init.statusText, headers });
  }

  static redirect(url: string, status = 302): Response {
    if (!REDIRECTS.includes(status)) throw new RangeError(`${status} is not a redirect`);
    return new Response(null, { status, headers: { location: new URL(url).href } });
  }

  get status(): number {
    return this.#facts.status;
  }

  /** Is empty for a fetched response, as over HTTP/2, because the host does not pass it on. */
  get statusText(): string {
    return this.#facts.statusText;
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  get type(): string {
    return this.#facts.type;
  }

  get url(): string {
    return this.#facts.url;
  }

  get redirected(): boolean {
    return this.#facts.redirected;
  }

  clone(): Response {
    const body = contentOfBody(this)?.clone();
    return withFacts(new Response(body, { headers: this.headers }), this.#facts);
  }
}

expose({ Response });
