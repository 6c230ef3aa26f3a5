// Changes of keys and locks. Each has the revision that the person has seen as its condition.

import { ApiError, namespace, send, url, write } from "../api.js";
import { editable, encoded, readable } from "../data/values.js";
import { callout } from "../view/components.js";
import { ask, field } from "../view/dialog.js";
import { difference } from "../view/difference.js";
import { h } from "../view/dom.js";
import { href } from "../view/route.js";

/** @param {KeyEntry | null} entry */
export const contentOf = (entry) => (entry && !entry.deleted ? readable(entry.value) : null);

/** The revision that a write requires; 0 for a key that does not exist. @param {KeyEntry | null} entry */
const revisionOf = (entry) => (entry && !entry.deleted ? entry.revision : 0);

const commentField = () => field("Comment, for the history", { name: "comment", maxlength: 256 });

/** Words the refusal of a condition for people. @param {Promise<unknown>} change */
function unlessNewer(change) {
  return change.catch((error) => {
    if (error.reason !== "STALE_GENERATION") throw error;
    throw new ApiError(error.reason, "Another writer has changed this key meanwhile. Nothing was written.");
  });
}

/** @param {string} key @returns {Promise<KeyEntry | null>} */
async function latest(key) {
  const params = { namespace: namespace(), prefix: key, pageSize: 1, consistency: "linearizable" };
  const [first] = JSON.parse(await send("GET", url("keys", params))).entries;
  return first?.key === key ? first : null;
}

/** Edits a key, or creates one whose name begins with `name`. @param {string} name @param {KeyEntry | null} entry */
export function editKey(name, entry) {
  const { text, form } = editable(entry?.value ?? "");
  let base = entry;
  /** What another writer has changed since the editor was opened. @type {Child} */
  let conflict = null;
  return ask({
    title: entry ? `Edit ${name}` : "New key",
    isWide: true,
    content: () => [
      !entry && field("Key", { name: "key", value: name, required: true }),
      conflict,
      field(form === "base64" ? "Value, in base64" : "Value", { name: "text", rows: 14, value: text }, "textarea"),
    ],
    confirm: "Review",
    submit: async ({ key = name, text: typed }) => {
      const value = encoded({ text: typed, form });
      const seen = base?.key === key ? base : null;
      let isSaved = false;
      const showNewer = async () => {
        base = await latest(key);
        const changes = difference(contentOf(seen), contentOf(base), "Changes of the other writer");
        conflict = h(
          "div",
          { class: "fields" },
          callout("warn", "Another writer made these changes. Add them to your text below to keep them."),
          changes,
        );
      };
      await ask({
        title: `Save ${key}?`,
        isWide: true,
        content: () => [
          h("p", {}, "Watchers receive this change at once."),
          difference(contentOf(seen), readable(value)),
          commentField(),
        ],
        confirm: "Save",
        submit: async ({ comment }) => {
          await unlessNewer(
            write("PUT", "keys/_", {
              namespace: namespace(),
              key,
              value,
              flags: seen?.flags,
              ifRevision: revisionOf(seen),
              comment,
            }),
          );
          isSaved = true;
        },
        remedy: ({ reason }) => reason === "STALE_GENERATION" && { label: "Show the newer version", run: showNewer },
      });
      if (isSaved) location.hash = href("keys", key);
      return isSaved;
    },
    done: "The key is saved.",
  });
}

/** @param {KeyEntry} current @param {KeyEntry} version */
export function rollBack(current, version) {
  const { key } = current;
  const conditions = [{ key, revision: revisionOf(current) }];
  const operations = [{ rollback: { key, revision: version.revision } }];
  return ask({
    title: `Roll back ${key}?`,
    isWide: true,
    content: () => [
      h("p", {}, "This writes the earlier value as a new version."),
      difference(contentOf(current), contentOf(version)),
      commentField(),
    ],
    confirm: "Roll back",
    done: "The key is rolled back.",
    submit: async ({ comment }) => {
      const result = await unlessNewer(
        write("POST", "transaction", { namespace: namespace(), conditions, operations, comment }),
      );
      if (/** @type {{ skipped: number }} */ (result).skipped)
        throw new Error("The key is used as a lock. Nothing was written.");
    },
  });
}

/** @param {KeyEntry} entry */
export function deleteKey({ key, revision }) {
  /** @param {string} comment @param {boolean} undoable */
  const remove = (comment, undoable) =>
    unlessNewer(write("DELETE", "keys/_", { namespace: namespace(), key, ifRevision: revision, comment, undoable }));
  return ask({
    title: `Delete ${key}?`,
    content: () => [
      h("p", {}, "Watchers lose the key at once. A rollback can restore it while its history is kept."),
      commentField(),
    ],
    confirm: "Delete",
    isDangerous: true,
    done: "The key is deleted.",
    submit: ({ comment }) => remove(comment, true),
    remedy: ({ reason }, { comment }) =>
      reason === "LIMIT_EXCEEDED" && { label: "Delete permanently", run: () => remove(comment, false) },
  });
}

/** @param {KeyEntry} entry */
export function breakLock({ key, revision }) {
  const body = {
    namespace: namespace(),
    conditions: [{ key, revision }],
    operations: [{ release: { key, force: true } }],
  };
  return ask({
    title: `Break the lock ${key}?`,
    content: () =>
      h(
        "p",
        {},
        "This ends the lease of the holder, and frees all its locks. Another process can acquire them after one TTL.",
      ),
    confirm: "Break",
    isDangerous: true,
    done: "The lock is broken.",
    submit: () => unlessNewer(write("POST", "transaction", body)),
  });
}
