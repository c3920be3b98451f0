// Shows names and values so that no two different ones look the same. Pure.
//
// A text that could be misread is put in double quotes, with backslash escapes. Any other text is shown as it is.

/** Characters that are invisible, or look like a space. */
const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;
/** Empty, with spaces that are easily overlooked, or beginning like a quoted text. */
const MISLEADING = /^$|^[ "]| $| {2}/;
/** @type {Record<string, string>} */
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t", '"': '\\"', "\\": "\\\\" };

/** @param {string} text */
export function exactText(text) {
  // A letter with a separate accent looks like the composed one.
  const isComposed = text === text.normalize();
  if (isComposed && !MISLEADING.test(text) && !INVISIBLE.test(text)) return text;
  const escaped = new RegExp(`["\\\\]|${INVISIBLE.source}${isComposed ? "" : "|[^ -~]"}`, "gu");
  return `"${text.replace(escaped, (character) => ESCAPES[character] ?? codeOf(character, 0x7f))}"`;
}

/** @param {string} bytes A character for each byte. */
export function exactBytes(bytes) {
  const text = decode(bytes);
  return text === null ? `"${bytes.replace(/["\\]|[^ -~]/g, (byte) => ESCAPES[byte] ?? codeOf(byte, 0xff))}"` : exactText(text);
}

/**
 * @param {string} bytes A character for each byte.
 * @returns {string | null} Null if they are not UTF-8.
 */
export function decode(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

/**
 * @param {string} character
 * @param {number} byteMax The highest code that stands for one byte.
 */
function codeOf(character, byteMax) {
  const code = character.codePointAt(0);
  return code <= byteMax ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u{${code.toString(16)}}`;
}
