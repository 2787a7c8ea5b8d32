// Conversions between the bytes of a value and the text that is shown.

/** Bounds the growth of deeply nested JSON. */
const INDENT_LEVELS_MAX = 16;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'));

/** @param {string} base64 */
export function fromBase64(base64) {
  const binary = atob(base64);
  const bytes = new Uint8Array(binary.length);
  for (let index = 0; index < bytes.length; index++) bytes[index] = binary.charCodeAt(index);
  return bytes;
}

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  return btoa(chunks(bytes, 8192).map((chunk) => String.fromCharCode(...chunk)).join(''));
}

/** @param {Uint8Array} one @param {Uint8Array} other */
export function areEqual(one, other) {
  return one.length === other.length && one.every((byte, index) => byte === other[index]);
}

/** @param {Uint8Array} bytes @param {number} length */
export function chunks(bytes, length) {
  return Array.from({ length: Math.ceil(bytes.length / length) },
    (_, index) => bytes.subarray(index * length, (index + 1) * length));
}

/**
 * `null` for a binary value.
 * @param {Uint8Array} bytes
 * @param isCut Whether the last character may be incomplete.
 */
export function toText(bytes, isCut = false) {
  if (bytes.some((byte) => byte < 32 && byte !== 9 && byte !== 10 && byte !== 13)) return null;
  try {
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    return decoder.decode(bytes, { stream: isCut });
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
export const toHex = (bytes) => bytes.reduce((text, byte) => `${text} ${HEX[byte]}`, '').slice(1);

/** Lines of 16 bytes, in hexadecimal and ASCII. @param {Uint8Array} bytes */
export function hexLines(bytes) {
  const ascii = new TextDecoder().decode(bytes.map((byte) => byte < 32 || byte > 126 ? 46 : byte));
  return chunks(bytes, 16).map((chunk, line) =>
    `${toHex(chunk).padEnd(47)}  ${ascii.slice(line * 16, line * 16 + 16)}`);
}

/** @param {string} text */
export function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** The reverse of `indentJson`. @param {string} json */
export const compactJson = (json) => json.replace(/("[^"\\]*(?:\\.[^"\\]*)*")|\s+/g, '$1');

/**
 * Changes only white space, so that large numbers, escapes and repeated names stay as they are.
 * @param {string} text
 * @returns `null` if the text is not JSON.
 */
export function indentJson(text) {
  if (!isJson(text)) return null;
  let level = 0;
  const newline = (change = 0) => `\n${'  '.repeat(Math.min(level += change, INDENT_LEVELS_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') return token + newline(1);
    if (token === '}' || token === ']') return newline(-1) + token;
    if (token === ',') return token + newline();
    return token === ':' ? ': ' : token.trim();
  });
}
