// Decompresses gzip and deflate. fflate ignores their checksums, so this module verifies them.

import { Gunzip, inflateSync, unzlibSync } from "fflate";
import { concat } from "./bytes.ts";

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  return crc;
});

function crc32(bytes: Uint8Array): number {
  const [table, { length }] = [CRC_TABLE, bytes];
  let crc = -1;
  for (let at = 0; at < length; at++) {
    crc = table[(crc ^ bytes[at]) & 255] ^ ((crc >> 8) & 0xffffff);
  }
  return ~crc >>> 0;
}

function adler32(bytes: Uint8Array): number {
  let [low, high] = [1, 0];
  // Within this many bytes the sums stay below 2^31, so the engine keeps them as integers.
  for (let at = 0; at < bytes.length; low %= 65521, high %= 65521) {
    for (const end = Math.min(at + 3800, bytes.length); at < end; at++) high += low += bytes[at];
  }
  return high * 65536 + low;
}

const viewOf = (bytes: Uint8Array) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);

const damaged = () => new Error("it is incomplete, or its checksum is wrong");

/** Decompresses all members of a gzip file. `gunzipSync` returns at most the first one. */
export function gunzip(packed: Uint8Array): Uint8Array {
  if (packed.length < 20) throw damaged();
  const view = viewOf(packed);
  const [parts, members]: Uint8Array[][] = [[], []];
  /** Checks the member that ends between `from` and `to` with its CRC and its length. */
  const finishMember = (from: number, to = from): void => {
    const member = concat(parts.splice(0));
    const crc = crc32(member);
    const endsAt = (end: number) =>
      view.getUint32(end - 4, true) === member.length && view.getUint32(end - 8, true) === crc;
    for (let end = from; !endsAt(end); end++) if (end >= to) throw damaged();
    members.push(member);
  };
  // Zeros may follow the last member, which can itself end with up to ten zeros.
  let zeros = packed.length;
  while (zeros > 11 && packed[zeros - 1] === 0) zeros--;
  const stream = new Gunzip((part) => parts.push(part));
  stream.onmember = finishMember;
  // Two zeros complete the data of an empty member. fflate would read four as another header.
  stream.push(packed.subarray(0, zeros + 2), true);
  finishMember(zeros, Math.min(zeros + 10, packed.length));
  return members.length === 1 ? members[0] : concat(members);
}

/** Decompresses deflate, which servers send with a zlib header, a gzip header or no header. */
export function inflate(packed: Uint8Array): Uint8Array {
  const header = (packed[0] << 8) | packed[1];
  if (header === 0x1f8b) return gunzip(packed);
  if ((header & 0x8f00) !== 0x0800 || header % 31 !== 0) return inflateSync(packed);
  const bytes = unzlibSync(packed);
  if (viewOf(packed).getUint32(packed.length - 4) !== adler32(bytes)) throw damaged();
  return bytes;
}
