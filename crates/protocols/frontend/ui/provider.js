// Signs in at an OpenID Connect provider, by the code flow with PKCE. Only this page may contact other hosts.

import { LOGIN, problemOf, setToken } from "./api.js";

/** The URL that the client at the provider has to allow. */
const REDIRECT = location.origin + location.pathname;

/** Those of them that a provider lists are requested. Others would fail the login. */
const SCOPES = ["email", "profile", "groups"];

const TIMEOUT_MS = 15_000;

/** @typedef {{ provider: Provider, back: string, state?: string, verifier?: string }} Login */

/** @param {Uint8Array} bytes */
const encode = (bytes) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");

const randomText = () => encode(crypto.getRandomValues(new Uint8Array(32)));

/** @param {string} address @param {RequestInit} [request] */
async function fetchJson(address, request) {
  const response = await fetch(address, { ...request, signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => {
    throw new Error(`${address} does not respond, or does not allow the origin ${location.origin}.`);
  });
  const body = await response.json().catch(() => ({}));
  if (!response.ok) throw new Error(`${address} refuses: ${body.error_description ?? body.error ?? response.status}`);
  return body;
}

/** @param {Provider} provider */
const discover = ({ url }) => fetchJson(`${url.replace(/\/$/, "")}/.well-known/openid-configuration`);

/** @param {Login} login */
async function leave(login) {
  if (!isSecureContext) throw new Error("This needs HTTPS.");
  const { authorization_endpoint: endpoint, scopes_supported: listed = ["email"] } = await discover(login.provider);
  const address = new URL(endpoint);
  if (address.protocol !== "https:") throw new Error("The provider has no HTTPS endpoint for logins.");
  const state = randomText();
  const verifier = randomText();
  const challenge = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier));
  const parameters = {
    response_type: "code",
    client_id: login.provider.clientId,
    redirect_uri: REDIRECT,
    scope: ["openid", ...SCOPES.filter((scope) => listed.includes(scope))].join(" "),
    state,
    code_challenge: encode(new Uint8Array(challenge)),
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(parameters)) address.searchParams.set(name, value);
  sessionStorage.setItem(LOGIN, JSON.stringify({ ...login, state, verifier }));
  location.replace(address);
}

/** @param {Login} login @param {URLSearchParams} result */
async function arrive({ provider, back, verifier = "" }, result) {
  const code = result.get("code");
  if (!code) throw new Error(`The provider refuses: ${result.get("error_description") ?? result.get("error")}`);
  const body = new URLSearchParams({
    grant_type: "authorization_code",
    client_id: provider.clientId,
    redirect_uri: REDIRECT,
    code,
    code_verifier: verifier,
  });
  const tokens = await fetchJson((await discover(provider)).token_endpoint, { method: "POST", body });
  if (!tokens.id_token) throw new Error("The provider has sent no ID token.");
  setToken(tokens.id_token);
  location.replace(back);
}

async function proceed() {
  const result = new URLSearchParams(location.search);
  /** @type {Login | null} */
  const login = JSON.parse(sessionStorage.getItem(LOGIN) ?? "null");
  sessionStorage.removeItem(LOGIN);
  // Another site could otherwise sign this tab in with its own account.
  if (!login || (login.state ?? null) !== result.get("state")) throw new Error("This tab has not begun this login.");
  await (login.state ? arrive(login, result) : leave(login));
}

proceed().catch((error) => {
  /** @type {HTMLElement} */ (document.getElementById("state")).textContent = problemOf(error).message;
});
