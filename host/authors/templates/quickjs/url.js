// The URL standard's own implementation. It is large, so only a handler that names it has it.

import { URL, URLSearchParams } from "whatwg-url";

Object.assign(globalThis, { URL, URLSearchParams });

export { URL, URLSearchParams };
