// Values of keys, which are base64 in the API, as text for people.

/** @typedef {{ text: string, form: "text" | "crlf" | "base64" }} Editable */

/** The text of a value; null if it is not UTF-8. @param {string} value */
export function textOf(value) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(
      Uint8Array.from(atob(value), (byte) => byte.charCodeAt(0)),
    );
  } catch {
    return null;
  }
}

/** @param {string} value */
const wrapped = (value) => value.replace(/.{76}(?=.)/g, "$&\n");

/** The text of a value, or else its base64. @param {string} value */
export const readable = (value) => textOf(value) ?? wrapped(value);

/** A form of the value that a text area keeps unchanged: browsers replace carriage returns. @param {string} value @returns {Editable} */
export function editable(value) {
  const text = textOf(value);
  if (text === null || text.includes("\0")) return { text: wrapped(value), form: "base64" };
  if (!text.includes("\r")) return { text, form: "text" };
  const hasOnlyCrlf = !/[\r\n]/.test(text.replaceAll("\r\n", ""));
  return hasOnlyCrlf ? { text: text.replaceAll("\r\n", "\n"), form: "crlf" } : { text: wrapped(value), form: "base64" };
}

/** The reverse of `editable`. @param {Editable} edited */
export function encoded({ text, form }) {
  if (form === "base64") {
    try {
      return btoa(atob(text));
    } catch {
      throw new Error("The value is not valid base64.");
    }
  }
  const bytes = new TextEncoder().encode(text.replace(/\r?\n/g, form === "crlf" ? "\r\n" : "\n"));
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}
