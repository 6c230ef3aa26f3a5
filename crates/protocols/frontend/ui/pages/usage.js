// The usage of the cluster by limit, name and token, and the quotas.

import { clearQuota, editQuota, LIMITS } from "../actions/quotas.js";
import { mayManageCluster, mayRead, mayReadCluster, mayReadKey } from "../data/access.js";
import { read } from "../data/resources.js";
import {
  actions,
  badge,
  button,
  card,
  empty,
  forbidden,
  heading,
  link,
  loaded,
  note,
  unknown,
  userText,
} from "../view/components.js";
import { h } from "../view/dom.js";
import { count, number, size } from "../view/format.js";
import { href, param } from "../view/route.js";
import { table } from "../view/table.js";

/** The length of each list of the largest users. */
const TOP = 25;

/** The fraction of a limit from which the page warns. */
const ALMOST_FULL = 0.8;

/** The feature level from which there are quotas, and counts by token. */
const QUOTA_LEVEL = 4;

/** @param {string} name @param {number} value */
const amount = (name, value) => (name.endsWith("bytes") ? size(value) : number(value));

/** As in the metrics, an unused limit of 0 is not full. @param {number} used @param {number | null} limit */
const fraction = (used, limit) => (limit === null ? 0 : used / Math.max(1, limit));

/** @param {Quota} quota */
const fullness = (quota) => Math.max(...LIMITS.map(([, limit, name]) => fraction(quota.usage[name], quota[limit])));

/** @param {string} name @param {number} used @param {number | null} limit */
const usedOf = (name, used, limit) => amount(name, used) + (limit === null ? "" : ` of ${amount(name, limit)}`);

/** @template T @param {(row: T) => number} share @param {(row: T) => boolean} [mayBeHigher] @returns {Column<T>} */
const shareColumn = (share, mayBeHigher) => ({
  title: "Share",
  cell: (row) => {
    const value = share(row);
    if (value < ALMOST_FULL && mayBeHigher?.(row)) return unknown();
    return badge({
      tone: value >= 1 ? "bad" : value >= ALMOST_FULL ? "warn" : "good",
      label: `${number(Math.floor(100 * value))} %`,
    });
  },
  sort: share,
});

/** @type {Column<LimitUsage>[]} */
const LIMIT_COLUMNS = [
  { title: "Limit", cell: ({ name }) => name.replaceAll("_", " "), sort: ({ name }) => name },
  { title: "Used", kind: "number", cell: ({ name, used, limit }) => usedOf(name, used, limit) },
  shareColumn(({ used, limit }) => fraction(used, limit)),
];

/** @type {Column<TokenUsage>[]} */
const TOKEN_COLUMNS = [
  {
    title: "Token",
    cell: ({ tokenId }) => (tokenId ? h("code", {}, tokenId) : "none"),
    sort: ({ tokenId }) => tokenId,
  },
  ...LIMIT_COLUMNS,
];

const needs = () => !mayManageCluster() && "cluster-manage";

/** @param {string} pattern */
const patternLink = (pattern) => link(href("usage", "", { pattern }), pattern);

/** @type {Column<Quota>[]} */
const QUOTA_COLUMNS = [
  { title: "Pattern", cell: ({ pattern }) => patternLink(pattern), sort: ({ pattern }) => pattern },
  ...LIMITS.map(
    /** @returns {Column<Quota>} */
    ([title, limit, name]) => ({
      title,
      kind: "number",
      cell: (quota) =>
        quota.keysHidden && name !== "instances" ? unknown() : usedOf(name, quota.usage[name], quota[limit]),
      sort: ({ usage }) => usage[name],
    }),
  ),
  shareColumn(fullness, ({ keysHidden }) => keysHidden),
  {
    title: "Actions",
    kind: "actions",
    cell: (quota) =>
      actions(
        button("Edit", () => editQuota(quota), { of: quota.pattern, needs: needs() }),
        button("Clear", () => clearQuota(quota), { of: quota.pattern, needs: needs() }),
      ),
  },
];

const readsAll = () => mayRead("*", "*") && mayReadKey("*", "*");

/** Whether the token may read anything that a column counts. @param {keyof Usage} column @param {string} pattern */
function isCounted(column, pattern) {
  const [space] = pattern.split("/");
  if (column === "instances") return mayRead(null, space);
  return column === "bytes" || mayReadKey(null, space);
}

export function usagePage() {
  const pattern = param("pattern");
  /** @type {Resource<UsageReport>} */
  const usage = read("usage", { pattern, top: TOP }, [], "rare");
  const total = usage.data?.total;
  const summary = [
    total &&
      h(
        "span",
        {},
        `${count(total.instances, "instance")}, ${count(total.keys, "key")} and ${size(total.bytes)} in `,
        userText(pattern || "all namespaces"),
        !readsAll() && ", as far as this token may read them",
      ),
    pattern && link(href("usage"), "Show all"),
  ];
  const content = loaded(usage, (report) => [
    !pattern && [limitsCard(report.limits), quotasCard(), tokensCard(report.tokens)],
    largestCard("namespaces", report.namespaces, null),
    largestCard("services", report.services, "keys"),
    largestCard("prefixes", report.prefixes, "instances"),
    report.truncated && note(`Only the ${TOP} largest of each kind are shown. Open a name to see its parts.`),
    !readsAll() && note("Only the services and keys that this token may read are counted."),
  ]);
  return [heading("Usage", summary), content];
}

/** @param {LimitUsage[]} rows */
function limitsCard(rows) {
  const label = "Limits of the cluster";
  if (!mayReadCluster()) return card(label, null, forbidden("the totals of the cluster", "cluster-read"));
  return card(
    label,
    null,
    table({ label, columns: LIMIT_COLUMNS, rows, key: ({ name }) => name, order: "-Share", prefix: "limits-" }),
  );
}

/** The state of a card below the level of quotas. A token without `cluster-read` does not learn the level. */
function pendingUpgrade() {
  if (!mayReadCluster()) return false;
  /** @type {Resource<{ featureLevel: number }>} */
  const upgrade = read("upgrade", {}, [], "rare");
  const level = upgrade.data?.featureLevel;
  const text = `This needs feature level ${QUOTA_LEVEL}. Upgrade all members, and run:`;
  return (level ?? QUOTA_LEVEL) < QUOTA_LEVEL && empty("Not available yet", text, "quorate upgrade finish");
}

function quotasCard() {
  const [label, pending] = ["Quotas", pendingUpgrade()];
  if (pending) return card(label, null, pending);
  /** @type {Resource<{ quotas: Quota[] }>} */
  const resource = read("quotas", {}, [], "rare");
  const content = loaded(resource, ({ quotas: rows }) =>
    rows.length
      ? table({
          label,
          columns: QUOTA_COLUMNS,
          rows,
          key: ({ pattern }) => pattern,
          order: "-Share",
          prefix: "quotas-",
        })
      : empty(
          mayManageCluster() ? "No quotas" : "No quota is visible",
          "A quota limits the instances, keys and bytes of a team.",
        ),
  );
  return card(
    label,
    button("New quota", () => editQuota(), { kind: "primary", needs: needs() }),
    content,
    !mayManageCluster() &&
      note("Quotas for names that this token may not read are omitted. All need the rule cluster-manage."),
  );
}

/** @param {TokenUsage[]} rows */
function tokensCard(rows) {
  const label = "Counts by token";
  const key = (/** @type {TokenUsage} */ { tokenId, name }) => `${tokenId} ${name}`;
  const content = rows.length
    ? table({ label, columns: TOKEN_COLUMNS, rows, key, order: "-Share", prefix: "tokens-" })
    : empty("Nothing is counted", "Objects without a name, such as leases and sessions, count for their token.");
  return card(label, null, pendingUpgrade() || content, !mayReadCluster() && note("Only this token is shown."));
}

/** Whether a name is a valid pattern with parts. A key can have characters that no pattern has. @param {string} name */
const hasParts = (name) => /^[^*\p{Cc}]+\/\*$/u.test(name);

/** @param {string} kind @param {NamedUsage[]} rows @param {keyof Usage | null} omitted */
function largestCard(kind, rows, omitted) {
  const label = `Largest ${kind}`;
  /** @type {Column<NamedUsage>[]} */
  const columns = [
    {
      title: "Name",
      kind: "wide",
      cell: ({ name }) => (hasParts(name) ? patternLink(name) : userText(name)),
      sort: ({ name }) => name,
    },
  ];
  for (const [title, , name] of LIMITS) {
    if (name !== omitted)
      columns.push({
        title,
        kind: "number",
        cell: (row) => (isCounted(name, row.name) ? amount(name, row.usage[name]) : unknown()),
        sort: ({ usage }) => usage[name],
      });
  }
  return card(
    label,
    null,
    rows.length
      ? table({ label, columns, rows, key: ({ name }) => name, prefix: `${kind}-` })
      : empty(readsAll() ? `No ${kind}` : `No ${kind} are visible`),
  );
}
