// The tree of keys, and the locks.

import { breakLock, editKey } from "../actions/keys.js";
import { namespace } from "../api.js";
import { matcher } from "../catalog/catalog.js";
import { mayReadKey, mayWriteKey } from "../data/access.js";
import { read } from "../data/resources.js";
import { readable } from "../data/values.js";
import {
  badge,
  button,
  card,
  empty,
  filterField,
  forbidden,
  heading,
  link,
  loaded,
  note,
  time,
  userText,
} from "../view/components.js";
import { h, typed } from "../view/dom.js";
import { count, number, size } from "../view/format.js";
import { href, param, setParams } from "../view/route.js";
import { table } from "../view/table.js";

/** A tree with up to this many keys is shown with all its folders open. */
const OPEN_KEYS_MAX = 30;

/** The characters of a lock's value that its row shows. */
const VALUE_MAX = 80;

/** @typedef {{ path: string, name: string, depth: number, entries: KeyEntry[], isFolder: boolean }} TreeRow */

/** Links to the folders above a key or a prefix. @param {string} path */
export function breadcrumbs(path) {
  const folders = path.match(/[^/]*\//g) ?? [];
  const links = folders.map((name, index) =>
    link(href("keys", "", { prefix: folders.slice(0, index + 1).join("") }), name),
  );
  return h("nav", { class: "breadcrumbs", "aria-label": "Folders" }, link(href("keys"), "All keys"), links);
}

/** The folders and keys below a folder. @param {KeyEntry[]} entries @param {string} folder @param {boolean} isOpen @returns {TreeRow[]} */
function treeRows(entries, folder, isOpen, depth = 0) {
  /** @type {Map<string, TreeRow>} */
  const rows = new Map();
  for (const entry of entries) {
    const end = entry.key.indexOf("/", folder.length) + 1;
    const path = end ? entry.key.slice(0, end) : entry.key;
    const row = rows.get(path) ?? {
      path,
      name: path.slice(folder.length) || path,
      depth,
      entries: [],
      isFolder: end > 0,
    };
    row.entries.push(entry);
    rows.set(path, row);
  }
  const sorted = [...rows.values()].sort((one, other) => Number(other.isFolder) - Number(one.isFolder));
  return sorted.flatMap((row) => [
    row,
    ...(isOpen && row.isFolder && depth < 4 ? treeRows(row.entries, row.path, true, depth + 1) : []),
  ]);
}

const bytesOf = (/** @type {TreeRow} */ { entries }) => entries.reduce((sum, entry) => sum + entry.size, 0);
const changedAt = (/** @type {TreeRow} */ { entries }) =>
  entries.reduce((last, entry) => Math.max(last, entry.writtenAtMs ?? 0), 0);

/** @param {TreeRow} row */
function treeName({ path, name, depth, entries, isFolder }) {
  const extra = isFolder
    ? h("span", { class: "faint" }, count(entries.length, "key"))
    : entries[0].holder && badge({ tone: "idle", label: "held" });
  const address = isFolder ? href("keys", "", { prefix: path }) : href("keys", path);
  return h("span", { class: `tree depth-${depth} ${isFolder ? "folder" : "leaf"}` }, link(address, name), extra);
}

/** @type {Column<TreeRow>[]} */
const TREE_COLUMNS = [
  { title: "Key", cell: treeName, sort: ({ path }) => path },
  { title: "Size", kind: "number", cell: (row) => size(bytesOf(row)), sort: bytesOf },
  { title: "Changed", cell: (row) => time(changedAt(row)), sort: changedAt },
  { title: "Comment", kind: "wide", cell: ({ isFolder, entries }) => !isFolder && userText(entries[0].comment) },
];

export function keysPage() {
  if (!mayReadKey(null))
    return [heading("Keys", ""), card("Tree", null, forbidden("the keys of this namespace", "key-read"))];
  const prefix = param("prefix");
  const folder = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  /** @type {Resource<{ entries: KeyEntry[] } & Paged>} */
  const resource = read("keys", { namespace: namespace(), prefix, withoutValues: true, consistency: "stale" }, [
    "entries",
  ]);
  const matches = matcher(param("filter"));
  const content = loaded(resource, ({ entries, nextPageToken }) => {
    if (entries.length === 0)
      return empty(
        "No keys",
        "Create a key here, or with this command:",
        `quorate key put shop/db/host db-1 --namespace ${namespace()}`,
      );
    const found = entries.filter(({ key }) => matches(key.toLowerCase()));
    // A sorted table would separate keys from their folders.
    const rows = treeRows(found, folder, found.length <= OPEN_KEYS_MAX && !param("sort"));
    const key = (/** @type {TreeRow} */ { path, isFolder }) => `${isFolder} ${path}`;
    return [
      rows.length ? table({ label: "Keys", columns: TREE_COLUMNS, rows, key }) : empty("No key matches the filter"),
      nextPageToken &&
        note(
          `Only the first ${number(entries.length)} keys are shown and counted. Enter a prefix to see the later ones.`,
        ),
    ];
  });
  const onchange = (/** @type {Event} */ event) => setParams({ prefix: typed(event), page: "" });
  const prefixField = h("input", {
    type: "search",
    placeholder: "Go to a prefix",
    "aria-label": "Go to a prefix",
    spellcheck: "false",
    value: prefix,
    onchange,
  });
  return [
    heading(
      "Keys",
      breadcrumbs(folder),
      button("New key", () => editKey(folder, null), { kind: "primary", needs: !mayWriteKey(null) && "key-write" }),
    ),
    card(
      "Tree",
      [prefixField, filterField("Filter by name")],
      content,
      !mayReadKey(`${prefix}*`) && note("Only the keys that this token may read are shown."),
    ),
  ];
}

/** @type {Column<KeyEntry>[]} */
const LOCK_COLUMNS = [
  { title: "Lock", cell: ({ key }) => link(href("keys", key), key), sort: ({ key }) => key },
  {
    title: "Value",
    cell: ({ value, size: bytes }) =>
      userText(bytes > VALUE_MAX ? `${readable(value).slice(0, VALUE_MAX)}…` : readable(value)),
  },
  {
    title: "Holder",
    cell: ({ holder }) => [
      holder?.consulSession ? `session ${holder.consulSession}` : `lease ${holder?.leaseId}`,
      holder?.neverEnds && h("small", {}, "never expires"),
    ],
  },
  { title: "Written", cell: ({ writtenAtMs }) => time(writtenAtMs), sort: ({ writtenAtMs }) => writtenAtMs ?? 0 },
  { title: "Author", cell: ({ author }) => userText(author), sort: ({ author }) => author },
  { title: "Fencing token", kind: "number", cell: ({ holder }) => holder?.token },
  {
    title: "Actions",
    kind: "actions",
    cell: (entry) =>
      button("Break", () => breakLock(entry), { of: entry.key, needs: !mayWriteKey(entry.key) && "key-write" }),
  },
];

export function locksPage() {
  const title = heading("Locks", "A lock is a key that a process holds while it renews its lease.");
  if (!mayReadKey(null)) return [title, card("Held locks", null, forbidden("the keys of this namespace", "key-read"))];
  /** @type {Resource<{ entries: KeyEntry[] } & Paged>} */
  const resource = read("locks", { namespace: namespace(), consistency: "stale" }, ["entries"]);
  const matches = matcher(param("filter"));
  const content = loaded(resource, ({ entries, nextPageToken }) => {
    if (entries.length === 0)
      return empty("No lock is held", "Run a command under a lock:", "quorate lock run jobs/backup -- ./backup");
    const rows = entries.filter(({ key }) => matches(key.toLowerCase()));
    const shown = rows.length
      ? table({ label: "Locks", columns: LOCK_COLUMNS, rows, key: ({ key }) => key, order: "Lock" })
      : empty("No lock matches the filter");
    return [shown, nextPageToken && note(`Only the first ${number(entries.length)} locks are shown.`)];
  });
  return [
    title,
    card(
      "Held locks",
      filterField("Filter by name"),
      content,
      !mayReadKey("*") && note("Only the keys that this token may read are shown."),
    ),
  ];
}
