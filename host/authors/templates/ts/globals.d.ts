// The Web APIs have their types from the library "webworker", which also declares some that a
// handler lacks. wit/javascript.md lists those that it has.

declare const Buffer: typeof import("buffer/index.js").Buffer;
type Buffer = import("buffer/index.js").Buffer;
