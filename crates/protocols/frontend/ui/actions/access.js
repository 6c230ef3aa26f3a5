// Changes of tokens and roles.

import { problemOf, write } from "../api.js";
import { callout } from "../view/components.js";
import { ask, choice, field } from "../view/dialog.js";
import { h } from "../view/dom.js";
import { conflicts, readNow } from "./conflicts.js";

const scope = "In all namespaces";

/** @param {Role} role */
export const rulesOf = ({ rules, keyRules, mirrorRules }) => [
  ...rules,
  ...(keyRules?.rules ?? []),
  ...(mirrorRules?.rules ?? []),
];

/** Offers to force a change that locks the administrators out. @param {Problem} problem @param {() => Promise<unknown>} run */
const overrule = ({ reason }, run) =>
  reason === "ACCESS_CHANGE_REFUSED" && { label: "Lock the administrators out", run };

/** @param {Role[]} roles */
export async function createToken(roles) {
  let secret = "";
  await ask({
    title: "Create a token",
    scope,
    content: () => [
      h("p", {}, "The holder of the token may do everything that its roles allow."),
      field("Description, which names its holder", { name: "description", maxlength: 256 }),
      h(
        "fieldset",
        {},
        h("legend", {}, "Roles"),
        roles.map(({ name }) =>
          h("label", { class: "switch" }, h("input", { type: "checkbox", name: "role", value: name }), name),
        ),
      ),
      choice("Expires", "days", [
        ["0", "never"],
        ["1", "in 1 day"],
        ["30", "in 30 days"],
        ["365", "in 1 year"],
      ]),
    ],
    confirm: "Create",
    submit: async ({ description, days }, data) => {
      ({ secret } = await write("POST", "tokens", {
        description,
        roles: data.getAll("role"),
        expiresAfterMs: Number(days) * 86_400_000,
      }));
    },
  });
  if (!secret) return;
  const onfocus = (/** @type {Event} */ event) => /** @type {HTMLTextAreaElement} */ (event.target).select();
  await ask({
    title: "The new token",
    scope,
    content: () => [
      callout("warn", "Copy it now: the cluster cannot show it again."),
      field("Secret", { readonly: true, rows: 3, value: secret, onfocus }, "textarea"),
    ],
    confirm: "Done",
    isFinal: true,
    submit: async () => {},
  });
}

/** @param {Token} token @param {boolean} isOwn */
export function revokeToken({ id, description }, isOwn) {
  return ask({
    title: `Revoke the token ${id}?`,
    scope,
    content: () => [
      h(
        "p",
        {},
        `Members refuse the token${description && ` “${description}”`} at once, and end its streams. This cannot be undone.`,
      ),
      isOwn && callout("warn", "This tab uses this token."),
    ],
    confirm: "Revoke",
    isDangerous: true,
    done: "The token is revoked.",
    submit: () => write("DELETE", `tokens/${id}`, {}),
    remedy: (problem) => overrule(problem, () => write("DELETE", `tokens/${id}`, { force: true })),
  });
}

/** The rules as the editor shows them; null without a role. @param {Role | undefined} role */
const textOf = (role) => (role ? rulesOf(role).join("\n") : null);

/** Reads a role linearizably. @param {string} name @returns {Promise<Role | undefined>} */
async function latest(name) {
  const { roles } = await readNow("roles");
  return roles.find((/** @type {Role} */ role) => role.name === name);
}

/** The request that replaces all rules of `current`. @param {string} name @param {string} text @param {Role} [current] */
function replacement(name, text, current) {
  const lines = text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
  const forKeys = lines.filter((line) => line.startsWith("key-"));
  const forMirrors = lines.filter((line) => line.startsWith("mirror"));
  // Without their field, a role keeps its rules for keys or for mirrors.
  const keyRules = forKeys.length || current?.keyRules ? { rules: forKeys } : undefined;
  const mirrorRules = forMirrors.length || current?.mirrorRules ? { rules: forMirrors } : undefined;
  const rules = lines.filter((line) => !forKeys.includes(line) && !forMirrors.includes(line));
  return { name, rules, keyRules, mirrorRules };
}

/** Edits a role, or creates one. @param {Role} [role] */
export function editRole(role) {
  const conflict = conflicts("role", textOf(role));
  const unchanged = async (/** @type {string} */ name) => {
    const current = await latest(name);
    if (!role && current) throw new Error("A role with this name exists: edit that role.");
    conflict.check(textOf(current));
    return current;
  };
  /** @param {Record<string, string>} values @param {{ force?: boolean }} options */
  const save = async ({ name = role?.name ?? "", text }, options) => {
    const current = await unchanged(name);
    const request = { ...replacement(name, text, current), ...options };
    const condition = current ? { rules: rulesOf(current) } : { absent: true };
    try {
      await write("PUT", "roles/_", { ...request, condition });
    } catch (error) {
      if (problemOf(error).reason === "STALE_GENERATION") await unchanged(name);
      throw error;
    }
  };
  const placeholder =
    "read default/*\noperate default/payments\nkey-read default/shop/*\nmirror east default/*\ncluster-read";
  return ask({
    title: role ? `Edit the role ${role.name}` : "New role",
    scope,
    content: () => [
      h("p", {}, "The rules apply at once to all tokens with this role."),
      !role && field("Name", { name: "name", required: true }),
      conflict.view(),
      field("Rules, one on each line", { name: "text", rows: 8, placeholder, value: textOf(role) ?? "" }, "textarea"),
    ],
    confirm: "Save",
    done: "The role is saved.",
    submit: (values) => save(values, {}),
    remedy: (problem, values) => overrule(problem, () => save(values, { force: true })),
  });
}

/** @param {Role} role */
export function deleteRole(role) {
  const { name } = role;
  const conflict = conflicts("role", textOf(role));
  return ask({
    title: `Delete the role ${name}?`,
    scope,
    content: () => [
      h("p", {}, "Its rules are lost. The cluster refuses this while a token has the role."),
      conflict.view(),
    ],
    confirm: "Delete",
    isDangerous: true,
    done: "The role is deleted.",
    submit: async () => {
      const current = await latest(name);
      if (!current) return;
      conflict.check(textOf(current));
      await write("DELETE", "roles/_", { name });
    },
  });
}
