// One key with its value and its history.

import { breakLock, contentOf, deleteKey, editKey, rollBack } from "../actions/keys.js";
import { namespace } from "../api.js";
import { mayReadKey, mayWriteKey } from "../data/access.js";
import { read } from "../data/resources.js";
import { readable, textOf } from "../data/values.js";
import { badge, button, callout, card, empty, forbidden, heading, loaded, time, userText } from "../view/components.js";
import { difference } from "../view/difference.js";
import { h } from "../view/dom.js";
import { size } from "../view/format.js";
import { param, setParams } from "../view/route.js";
import { table } from "../view/table.js";
import { breadcrumbs } from "./keys.js";

/** @param {string} key */
export function keyPage(key) {
  const title = (/** @type {Child[]} */ ...buttons) => heading(userText(key), breadcrumbs(key), buttons);
  if (!mayReadKey(key)) return [title(), card("Value", null, forbidden("this key", "key-read"))];
  /** @type {Resource<{ versions: KeyEntry[] }>} */
  const resource = read("history/_", { namespace: namespace(), key, consistency: "stale" }, ["versions"]);
  const needs = !mayWriteKey(key) && "key-write";
  const create = button("Create", () => editKey(key, null), { kind: "primary", needs });
  if (resource.error?.reason === "NOT_FOUND")
    return [title(create), card("Value", null, empty("This key does not exist"))];
  const versions = resource.data?.versions;
  if (!versions)
    return [
      title(),
      card(
        "Value",
        null,
        loaded(resource, () => null),
      ),
    ];
  const [current] = versions;
  const history = card("History", null, historyTable(versions, needs));
  if (current.deleted)
    return [
      title(create),
      card("Value", null, empty("This key is deleted", "Roll back to an earlier version to restore it.")),
      history,
    ];
  const changes = [
    button("Delete", () => deleteKey(current), { kind: "danger", needs }),
    button("Edit", () => editKey(key, current), { kind: "primary", needs }),
  ];
  const about = `${size(current.size)}${textOf(current.value) === null ? ", binary, shown as base64" : ""}`;
  const value = h(
    "pre",
    { class: "value", tabindex: "0", role: "group", "aria-label": "Value" },
    readable(current.value),
  );
  return [
    title(current.holder ? button("Break", () => breakLock(current), { of: key, kind: "danger", needs }) : changes),
    current.holder &&
      callout(
        "idle",
        `This key is a lock. Lease ${current.holder.leaseId} holds it, with the fencing token ${current.holder.token}.`,
      ),
    card("Value", h("span", { class: "faint" }, about), current.size ? value : empty("The value is empty")),
    history,
  ];
}

/** @param {KeyEntry[]} versions The newest first. @param {string | false} needs */
function historyTable(versions, needs) {
  const [current] = versions;
  const isSelected = (/** @type {KeyEntry} */ { revision }) => param("version") === String(revision);
  const toggle = (/** @type {KeyEntry} */ version) => {
    const onclick = () => setParams({ version: isSelected(version) ? "" : String(version.revision) });
    return h(
      "button",
      { type: "button", class: "disclosure", "aria-expanded": String(isSelected(version)), onclick },
      time(version.writtenAtMs),
    );
  };
  const action = (/** @type {KeyEntry} */ version) => {
    if (version === current) return badge({ tone: "good", label: "current" });
    return (
      !current.holder &&
      !version.deleted &&
      button("Roll back", () => rollBack(current, version), { of: `to revision ${version.revision}`, needs })
    );
  };
  /** @type {Column<KeyEntry>[]} */
  const columns = [
    { title: "Written", cell: toggle, sort: ({ revision }) => revision },
    { title: "Author", cell: ({ author }) => userText(author) },
    { title: "Comment", kind: "wide", cell: ({ comment }) => userText(comment) },
    { title: "Size", kind: "number", cell: (version) => (version.deleted ? "deleted" : size(version.size)) },
    { title: "Revision", kind: "number", cell: ({ revision }) => revision },
    { title: "Actions", kind: "actions", cell: action },
  ];
  const details = (/** @type {KeyEntry} */ version) =>
    isSelected(version) && difference(contentOf(versions[versions.indexOf(version) + 1] ?? null), contentOf(version));
  return table({
    label: "Versions",
    columns,
    rows: versions,
    key: ({ revision }) => revision,
    order: "-Written",
    details,
  });
}
