// DOMParser for XML, which packages for browsers expect. The AWS SDK parses responses with it.

import * as xmldom from "@xmldom/xmldom";
import { expose } from "./expose.ts";

class DOMParser {
  /** As in a browser, malformed text gives a document with a `parsererror` element. */
  parseFromString(text: string, type: string): xmldom.Document {
    if (type === "text/html") throw new TypeError("DOMParser reads only XML here; use linkedom");
    const parser = new xmldom.DOMParser({
      locator: false,
      // The default would also turn U+0085 and U+2028 into line feeds, which XML 1.0 does not.
      normalizeLineEndings: (source) => source.replace(/\r\n?/g, "\n"),
      onError: xmldom.onErrorStopParsing,
    });
    try {
      return parser.parseFromString(text, type);
    } catch (error) {
      if (!(error instanceof xmldom.ParseError)) throw error;
      const report = parser.parseFromString("<parsererror/>", type);
      report.documentElement?.appendChild(report.createTextNode(error.message));
      return report;
    }
  }
}

expose({ DOMParser, XMLSerializer: xmldom.XMLSerializer });
