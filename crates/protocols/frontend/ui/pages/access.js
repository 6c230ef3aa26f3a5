// Tokens and roles.

import { createToken, deleteRole, editRole, revokeToken, rulesOf } from "../actions/access.js";
import { matcher } from "../catalog/catalog.js";
import { mayManageAccess, useAccess } from "../data/access.js";
import { read } from "../data/resources.js";
import {
  actions,
  badge,
  button,
  card,
  chips,
  empty,
  facts,
  filterField,
  forbidden,
  heading,
  loaded,
  time,
  userText,
} from "../view/components.js";
import { h } from "../view/dom.js";
import { localTime } from "../view/format.js";
import { param } from "../view/route.js";
import { table } from "../view/table.js";

export function accessPage() {
  return loaded(useAccess(), (access) => {
    const summary = access.enforced
      ? [badge({ tone: "good", label: "enforced" }), h("span", {}, "Every request needs a token.")]
      : [
          badge({ tone: "warn", label: "not enforced" }),
          h("span", {}, "Every client may do everything, also without a token."),
        ];
    const rules = [...access.rules, ...access.keyRules, ...access.mirrorRules];
    /** @type {[Child, Child][]} */
    const own = [
      ["Token", access.tokenId || "the administrator token of this member"],
      ["Roles", chips(access.roles)],
      ["Rules", chips(rules)],
    ];
    return [
      heading("Access", summary),
      (access.tokenId || rules.length > 0) && card("This tab", null, h("div", { class: "padded" }, facts(own))),
      mayManageAccess()
        ? managed(access)
        : card("Tokens and roles", null, forbidden("tokens and roles", "access-manage")),
    ];
  });
}

/** Without `observedSinceMs`, a member has not reported its uses. @param {Token} token */
function lastUse({ lastUsedAtMs, observedSinceMs }) {
  if (lastUsedAtMs) return observedSinceMs ? time(lastUsedAtMs) : [time(lastUsedAtMs), " or later"];
  return observedSinceMs ? `not since ${localTime(observedSinceMs)}` : "unknown";
}

/** @param {Access} access */
function managed({ tokenId }) {
  /** @type {Resource<{ tokens: Token[] }>} */
  const tokens = read("tokens", {}, ["tokens"]);
  /** @type {Resource<{ roles: Role[] }>} */
  const roles = read("roles");
  const known = roles.data?.roles ?? [];
  const expiry = (/** @type {Token} */ { expired, expiresAtMs }) =>
    expired ? badge({ tone: "bad", label: "expired" }) : expiresAtMs ? time(expiresAtMs) : "never";
  /** @type {Column<Token>[]} */
  const tokenColumns = [
    { title: "Token", cell: ({ id }) => h("code", {}, id), sort: ({ id }) => id },
    {
      title: "Description",
      kind: "wide",
      cell: ({ description }) => userText(description),
      sort: ({ description }) => description,
    },
    { title: "Roles", cell: (token) => chips(token.roles) },
    { title: "Created", cell: ({ createdAtMs }) => time(createdAtMs), sort: ({ createdAtMs }) => createdAtMs },
    { title: "Expires", cell: expiry, sort: ({ expiresAtMs }) => expiresAtMs ?? Number.MAX_SAFE_INTEGER },
    { title: "Last use", cell: lastUse, sort: ({ lastUsedAtMs }) => lastUsedAtMs ?? 0 },
    {
      title: "Actions",
      kind: "actions",
      cell: (token) => button("Revoke", () => revokeToken(token, token.id === tokenId), { of: token.id }),
    },
  ];
  const changes = (/** @type {Role} */ role) =>
    actions(
      button("Edit", () => editRole(role), { of: role.name }),
      button("Delete", () => deleteRole(role), { of: role.name }),
    );
  /** @type {Column<Role>[]} */
  const roleColumns = [
    { title: "Role", cell: ({ name }) => userText(name), sort: ({ name }) => name },
    { title: "Rules", kind: "wide", cell: (role) => chips(rulesOf(role)) },
    {
      title: "Actions",
      kind: "actions",
      cell: (role) => (role.name === "admin" ? h("span", { class: "faint" }, "built in") : changes(role)),
    },
  ];
  const matches = matcher(param("filter"));
  const tokenTable = loaded(tokens, (data) => {
    const rows = data.tokens.filter((token) =>
      matches(`${token.id} ${token.description} ${token.roles}`.toLowerCase()),
    );
    const none = data.tokens.length
      ? empty("No token matches the filter")
      : empty("No tokens", "Create a token with the role admin before you enforce access.");
    return rows.length
      ? table({ label: "Tokens", columns: tokenColumns, rows, key: ({ id }) => id, order: "-Created" })
      : none;
  });
  const roleTable = loaded(roles, () =>
    table({
      label: "Roles",
      columns: roleColumns,
      rows: known,
      key: ({ name }) => name,
      order: "Role",
      prefix: "roles-",
    }),
  );
  return [
    card(
      "Tokens",
      roles.data && [filterField("Filter tokens"), button("New token", () => createToken(known), { kind: "primary" })],
      tokenTable,
    ),
    card("Roles", roles.data && button("New role", () => editRole(), { kind: "primary" }), roleTable),
  ];
}
