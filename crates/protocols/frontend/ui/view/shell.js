// The frame around every page: navigation, namespace, search and token.

import { namespace, queryOf, setToken, token } from "../api.js";
import { memberName, useStatus } from "../data/cluster.js";
import { useNamespaces } from "../data/services.js";
import { badge, button, callout, card, empty, heading, link, userText } from "./components.js";
import { ask, field } from "./dialog.js";
import { h, typed } from "./dom.js";
import { go, href, param, route, setParams } from "./route.js";

const NAVIGATION = [
  "Overview",
  "Timeline",
  "Services",
  "Graph",
  "Hosts",
  "Keys",
  "Locks",
  "Overrides",
  "Guards",
  "Usage",
  "Members",
  "Access",
];

/** The members as this member last listed them, for the time when it no longer responds. @type {Member[]} */
let otherMembers = [];

export const brand = () =>
  h("span", { class: "brand" }, h("img", { src: "icon.svg", alt: "", width: 22, height: 22 }), "Quorate");

/** @param {Access | null} access @param {Child} content */
export function shell(access, content) {
  const { page, item } = route();
  const links = NAVIGATION.map((title) =>
    h("a", { href: href(title.toLowerCase()), "aria-current": page === title.toLowerCase() && "page" }, title),
  );
  const status = useStatus().data;
  if (status) otherMembers = status.members.filter(({ id }) => id !== status.header.memberId);
  const isBehind = status && !status.ready;
  return h(
    "div",
    { class: "shell", key: "shell" },
    h(
      "header",
      {},
      button("Skip to the content", () => document.querySelector("main")?.focus(), { kind: "skip" }),
      brand(),
      search(),
      namespaces(access),
      identity(access),
    ),
    h("div", { class: "side" }, h("nav", { "aria-label": "Pages" }, links, connection())),
    h(
      "main",
      { tabindex: "-1" },
      isBehind &&
        callout("bad", "This member has no contact with a quorum. What it shows may be outdated, and changes fail."),
      h("div", { class: "page", key: `${page}/${item}` }, content),
    ),
  );
}

function search() {
  const isOpen = route().page === "search";
  const oninput = (/** @type {Event} */ event) =>
    route().page === "search"
      ? setParams({ q: typed(event), page: "", "services-page": "" })
      : go(href("search", "", { q: typed(event) }));
  const placeholder = "Search names, addresses, tags, metadata";
  const input = h("input", {
    id: "search",
    type: "search",
    placeholder,
    "aria-label": "Search",
    autocomplete: "off",
    spellcheck: "false",
    value: isOpen ? param("q") : "",
    oninput,
  });
  return h("div", { class: "search", role: "search" }, input, h("kbd", { "aria-hidden": "true" }, "/"));
}

/** The link to the current namespace loads no new page. @param {Event} event */
function closeIfLink({ target }) {
  /** @type {Element} */ (target).closest("a")?.closest("dialog")?.close();
}

/** @param {Access | null} access */
function namespaces(access) {
  const known = (access && useNamespaces().data?.namespaces) || [];
  const change = () =>
    ask({
      title: "Open a namespace",
      scope: "Other tabs keep their namespaces.",
      content: () => [
        h(
          "div",
          { class: "choices", onclick: closeIfLink },
          known.slice(0, 30).map(({ name }) => link(href(route().page, "", {}, name), name)),
        ),
        field("Name", { name: "name", list: "namespaces", required: true, autofocus: true }),
        h(
          "datalist",
          { id: "namespaces" },
          known.map(({ name }) => h("option", { value: name })),
        ),
      ],
      confirm: "Open",
      submit: async ({ name }) =>
        location.assign(`${queryOf({ namespace: name.trim() || "default" })}${href(route().page)}`),
    });
  return h(
    "button",
    { type: "button", class: "namespace", onclick: change },
    h("span", { class: "faint" }, "Namespace "),
    namespace(),
  );
}

/** @param {Access | null} access */
function identity(access) {
  const signOut = () => {
    setToken("");
    location.reload();
  };
  if (access?.subject) return [h("span", { class: "faint" }, userText(access.subject)), button("Sign out", signOut)];
  return token() ? button("Sign out", signOut) : h("a", { class: "button", href: href("login") }, "Sign in");
}

function connection() {
  const { data, error } = useStatus();
  const member = data?.members.find(({ id }) => id === data.header.memberId);
  const state = error
    ? badge({ tone: "bad", label: "No response" })
    : member && `Served by ${memberName(member)}\nVersion ${data?.version}`;
  return h("p", { class: "connection" }, state);
}

/** The page while this member does not respond. @param {Problem} problem */
export function unreachable(problem) {
  const links = otherMembers.map((member) =>
    link(
      `${location.protocol}//${member.clientAddress}/ui/${location.search}${location.hash}`,
      `${memberName(member)} at ${member.clientAddress}`,
    ),
  );
  return [
    heading("The state is unknown", "The page tries again every 2 seconds."),
    h("div", { role: "alert" }, callout("bad", problem.message)),
    card(
      "Other members",
      null,
      links.length ? h("div", { class: "choices padded" }, links) : empty("No other member is known"),
    ),
  ];
}
