// Offers the providers of the cluster, and asks for a token.

import { LOGIN, problemOf, send, setToken, token, url } from "../api.js";
import { read } from "../data/resources.js";
import { button, callout, link } from "../view/components.js";
import { field } from "../view/dialog.js";
import { h, redraw } from "../view/dom.js";
import { href, route } from "../view/route.js";
import { brand } from "../view/shell.js";

let problem = "";

/** @param {Event} event */
async function signIn(event) {
  event.preventDefault();
  const secret = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("token")).trim();
  try {
    // A browser sends no request with other characters in a header.
    if (!/^[ -~]+$/.test(secret)) throw new Error("This is not a token: copy it again.");
    /** @type {Access} */
    const { tokenProblem } = JSON.parse(await send("GET", url("access"), undefined, secret));
    if (tokenProblem) throw new Error(`The token was refused: ${tokenProblem}.`);
    setToken(secret);
    if (route().page === "login") history.replaceState(null, "", href("overview"));
    location.reload();
  } catch (error) {
    problem = problemOf(error).message;
    redraw();
  }
}

/** @param {Provider} provider */
function providerButton(provider) {
  return button(`Sign in with ${provider.name}`, () => {
    const back = route().page === "login" ? new URL(href("overview"), location.href).href : location.href;
    sessionStorage.setItem(LOGIN, JSON.stringify({ provider, back }));
    location.assign("provider.html");
  });
}

/** @param {Access | null} access */
export function loginPage(access) {
  const refusal =
    problem || (token() && access?.tokenProblem && `The token of this tab was refused: ${access.tokenProblem}.`);
  /** @type {Resource<{ providers: Provider[] }>} */
  const { data } = read("providers", {}, [], "rare");
  const isOpen = access?.enforced === false && route().page === "login";
  return h(
    "main",
    { class: "login", key: "login", tabindex: "-1" },
    h(
      "form",
      { class: "card", onsubmit: signIn },
      brand(),
      h("h1", {}, "Sign in"),
      h(
        "p",
        {},
        isOpen ? "This cluster does not require a token." : "This cluster requires a token.",
        " The token stays in this tab until you close it.",
      ),
      h("div", { class: "providers" }, data?.providers.map(providerButton)),
      field("Token", { name: "token", type: "password", required: true, autofocus: true, placeholder: "qrt_…" }),
      h("div", { role: "alert" }, refusal && callout("bad", refusal)),
      h("button", { type: "submit", class: "primary" }, "Sign in"),
      isOpen && link(href("overview"), "Continue without a token"),
    ),
  );
}
