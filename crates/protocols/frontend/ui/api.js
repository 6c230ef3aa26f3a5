// Requests to the HTTP API of this member.

/** The address of the member, which a proxy may serve under a path. */
const ROOT = new URL("..", import.meta.url).href;

// Clusters under different paths of a host share the storage, and must not receive each other's tokens.
const TOKEN = `quorate-token ${ROOT}`;

/** The login that this tab has begun at a provider. */
export const LOGIN = `quorate-login ${ROOT}`;

/** A member responds within 10 seconds, also without a quorum. */
const TIMEOUT_MS = 12_000;

/** @typedef {Record<string, unknown> & { propagate?: { timeoutMs: number } }} Body */

/** The refusal of a member, or the lack of a response. */
export class ApiError extends Error {
  /** @param {string} reason @param {string} message */
  constructor(reason, message) {
    super(message);
    this.reason = reason;
  }
}

/** @param {unknown} error @returns {Problem} */
export function problemOf(error) {
  return {
    reason: error instanceof ApiError ? error.reason : "",
    message: error instanceof Error ? error.message : String(error),
  };
}

/** The token of this tab; empty without one. It is forgotten with the tab. */
export const token = () => sessionStorage.getItem(TOKEN) ?? "";

/** @param {string} value */
export const setToken = (value) => sessionStorage.setItem(TOKEN, value);

const NAMESPACE = new URLSearchParams(location.search).get("namespace") || "default";

/** The namespace of this tab. It is part of the address, and changes only when the page is loaded again. */
export const namespace = () => NAMESPACE;

/** A query without its empty parameters. @param {Params} params */
export function queryOf(params) {
  const present = Object.entries(params).filter(([, value]) => value !== "" && value !== null && value !== undefined);
  const text = new URLSearchParams(present.map(([name, value]) => [name, String(value)])).toString();
  return text && `?${text}`;
}

/**
 * The URL of a route. Names are parameters, with `_` in the path, because browsers remove names like `..` from paths.
 * @param {string} path @param {Params} params
 */
export const url = (path, params = {}) => `${ROOT}v1/${path}${queryOf(params)}`;

/** @param {string} secret @returns {Record<string, string>} */
export function headersFor(secret) {
  // The second header proves to the member that its own page sends the request, also if a proxy replaces the host.
  return { ...(secret ? { authorization: `Bearer ${secret}` } : {}), "x-quorate-page": "1" };
}

/**
 * Sends a request, and returns the text of the response.
 * @param {string} method @param {string} address @param {Body} [body] @param {string} [secret]
 */
export async function send(method, address, body, secret = token()) {
  const silence =
    method === "GET"
      ? "This member does not respond."
      : "This member did not respond: the change may have taken effect.";
  let response;
  let text;
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS + (body?.propagate?.timeoutMs ?? 0));
    response = await fetch(address, {
      method,
      headers: headersFor(secret),
      cache: "no-store",
      signal,
      body: body && JSON.stringify(body),
    });
    text = await response.text();
  } catch {
    throw new ApiError("NO_RESPONSE", silence);
  }
  if (response.ok) return text;
  // A proxy responds with a page of its own.
  if (!text.startsWith("{")) throw new ApiError("NO_RESPONSE", `${silence} The status was ${response.status}.`);
  const { reason, message } = JSON.parse(text);
  // The member's advice about tokens is for programs.
  throw new ApiError(reason, reason === "UNAUTHENTICATED" ? "The token of this tab was refused." : message);
}

/** Sends a write, whose body has all parameters. @param {string} method @param {string} path @param {Body} body */
export const write = async (method, path, body) => JSON.parse(await send(method, url(path), body));
