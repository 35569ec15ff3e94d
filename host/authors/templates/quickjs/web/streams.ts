// The Streams standard, from its reference implementation, and streams that convert text.

import * as streams from "web-streams-polyfill";
import { expose } from "./expose.ts";

const { ReadableStream, TransformStream } = streams;

class TextDecoderStream extends TransformStream<BufferSource, string> {
  readonly encoding: string;

  constructor(label?: string, options?: TextDecoderOptions) {
    const decoder = new TextDecoder(label, options);
    const pass = (text: string, output: { enqueue(text: string): void }): void => {
      if (text !== "") output.enqueue(text);
    };
    super({
      transform: (bytes, output) => pass(decoder.decode(bytes, { stream: true }), output),
      flush: (output) => pass(decoder.decode(), output),
    });
    this.encoding = decoder.encoding;
  }
}

class TextEncoderStream extends TransformStream<string, Uint8Array> {
  readonly encoding = "utf-8";

  constructor() {
    const encoder = new TextEncoder();
    // The first half of a surrogate pair waits for the next chunk.
    let held = "";
    super({
      transform(chunk, output) {
        const text = held + String(chunk);
        held = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : "";
        const whole = text.slice(0, text.length - held.length);
        if (whole !== "") output.enqueue(encoder.encode(whole));
      },
      flush(output) {
        if (held !== "") output.enqueue(encoder.encode(held));
      },
    });
  }
}

export type ByteStream = streams.ReadableStream<Uint8Array>;
export { ReadableStream };

/** Returns a stream of the bytes that `read` returns when the stream is first read. */
export function streamOf(read: () => Uint8Array): ByteStream {
  const pull = (output: streams.ReadableStreamDefaultController<Uint8Array>): void => {
    const bytes = read();
    if (bytes.length > 0) output.enqueue(bytes);
    output.close();
  };
  return new ReadableStream({ pull }, { highWaterMark: 0 });
}

/** Returns whether a stream was read from or cancelled. The standard has no public way to ask. */
export const isDisturbed = (stream: ByteStream): boolean => Reflect.get(stream, "_disturbed");

expose({ ...streams, TextDecoderStream, TextEncoderStream });
