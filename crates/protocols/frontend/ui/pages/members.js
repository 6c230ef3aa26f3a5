// The members of the cluster, and the origins of its copies.

import { write } from "../api.js";
import { mayManageCluster, mayReadCluster } from "../data/access.js";
import { memberName, memberState, membersOf, problemsOf, useCluster, useOrigins, verdict } from "../data/cluster.js";
import { originState, rank } from "../data/health.js";
import {
  badge,
  button,
  callout,
  card,
  empty,
  facts,
  forbidden,
  heading,
  loaded,
  unknown,
  userText,
} from "../view/components.js";
import { ask } from "../view/dialog.js";
import { h } from "../view/dom.js";
import { duration, number, size } from "../view/format.js";
import { table } from "../view/table.js";

/** @param {Member} member */
function transferLeadership(member) {
  return ask({
    title: `Make ${memberName(member)} the leader?`,
    scope: "In all namespaces",
    content: () => h("p", {}, "Writes wait for a moment while the leader changes."),
    confirm: "Transfer",
    done: `${memberName(member)} leads.`,
    submit: () => write("POST", "transfer-leader", { memberId: member.id }),
  });
}

/** @param {Cluster} cluster */
function memberTable(cluster) {
  const { status, list } = cluster;
  const leads = (/** @type {Member} */ { id }) => id === list?.header.leaderId;
  const role = (/** @type {Member} */ member) =>
    leads(member) ? "leader" : member.voter ? "voter" : member.spare ? "spare" : "learner";
  const detail = (/** @type {number | null} */ value, /** @type {(value: number) => string} */ show) =>
    status.detailsHidden || !list || value === null ? unknown() : show(value);
  const mayLead = (/** @type {Member} */ member) =>
    member.voter && !leads(member) && memberState(member, cluster).tone === "good" && list;
  const needs = !mayManageCluster() && "cluster-manage";
  /** @type {Column<Member>} */
  const zoneColumn = { title: "Zone", cell: ({ zone = "" }) => userText(zone), sort: ({ zone = "" }) => zone };
  /** @type {Column<Member>[]} */
  const columns = [
    {
      title: "Member",
      cell: (member) => [
        h("strong", {}, userText(memberName(member))),
        h("small", {}, `id ${member.id}${member.id === status.header.memberId ? ", serves this page" : ""}`),
      ],
      sort: ({ id }) => id,
    },
    {
      title: "State",
      cell: (member) => badge(memberState(member, cluster)),
      sort: (member) => rank(memberState(member, cluster)),
    },
    { title: "Role", cell: role, sort: role },
    ...(membersOf(cluster).some(({ zone }) => zone) ? [zoneColumn] : []),
    { title: "Address", cell: ({ clientAddress }) => userText(clientAddress) },
    {
      title: "Entries behind",
      kind: "number",
      cell: ({ matchedIndex }) =>
        detail(matchedIndex, (index) => number(Math.max(0, (list?.lastLogIndex ?? 0) - index))),
    },
    {
      title: "Last contact",
      kind: "number",
      cell: (member) =>
        leads(member)
          ? userText("")
          : detail(member.lastHeardMs, (ms) => (ms < 1000 ? "just now" : `${duration(ms)} ago`)),
    },
    { title: "Free disk", kind: "number", cell: ({ freeDiskBytes }) => detail(freeDiskBytes, size) },
    {
      title: "Actions",
      kind: "actions",
      cell: (member) =>
        mayLead(member) && button("Make leader", () => transferLeadership(member), { of: memberName(member), needs }),
    },
  ];
  return table({ label: "Members", columns, rows: membersOf(cluster), key: ({ id }) => id, order: "Member" });
}

/** @type {Column<ZoneSurvival>[]} */
const ZONE_COLUMNS = [
  { title: "Zone", cell: ({ zone }) => h("strong", {}, userText(zone)), sort: ({ zone }) => zone },
  {
    title: "If it is lost",
    cell: ({ survives }) =>
      survives === null
        ? unknown()
        : badge(survives ? { tone: "good", label: "quorum remains" } : { tone: "warn", label: "quorum is lost" }),
  },
  { title: "Voters", kind: "number", cell: ({ voters }) => number(voters) },
];

/** @param {Status} status */
function zoneCard({ zones: rows = [] }) {
  if (rows.length === 0) return null;
  const key = (/** @type {ZoneSurvival} */ { zone }) => zone;
  return card(
    "Zones",
    null,
    table({ label: "Zones", columns: ZONE_COLUMNS, rows, key, order: "Zone", prefix: "zones-" }),
  );
}

/** @type {Column<OriginStatus>[]} */
const ORIGIN_COLUMNS = [
  { title: "Origin", cell: ({ name }) => h("strong", {}, userText(name)), sort: ({ name }) => name },
  { title: "Namespace", cell: ({ namespace }) => userText(namespace), sort: ({ namespace }) => namespace },
  { title: "State", cell: (origin) => badge(originState(origin)), sort: (origin) => rank(originState(origin)) },
  { title: "Copies", kind: "number", cell: ({ copies }) => number(copies), sort: ({ copies }) => copies },
  { title: "Standby", kind: "number", cell: ({ standby }) => number(standby) },
  { title: "Suspect", kind: "number", cell: ({ suspect }) => number(suspect) },
  {
    title: "Renewed",
    kind: "number",
    cell: ({ renewedAgoMs }) => (renewedAgoMs === null ? unknown() : `${duration(renewedAgoMs)} ago`),
  },
];

/** @param {Cluster} cluster */
function originTable({ list }) {
  if (!mayReadCluster()) return forbidden("the origins of copies", "cluster-read");
  if (!list) return empty("Unknown", "This member reaches no leader.");
  return loaded(useOrigins(), ({ origins }) =>
    origins.length
      ? table({
          label: "Origins",
          columns: ORIGIN_COLUMNS,
          rows: origins,
          key: ({ name, namespace }) => `${namespace}/${name}`,
          order: "State",
          prefix: "origins-",
        })
      : empty("No copies", "A mirror copies the services of another cluster into this one."),
  );
}

/** @param {Listener | null | undefined} listener */
function tls(listener) {
  if (!listener) return unknown();
  const ms = listener.certificateExpiresMs;
  return [
    listener.mode,
    ms !== null && (ms ? `; the certificate expires in ${duration(ms)}` : "; the certificate has expired"),
  ];
}

export function membersPage() {
  return loaded(useCluster(), (cluster) => {
    const { status } = cluster;
    const state = verdict(cluster);
    const security = status.detailsHidden ? null : status.security;
    /** @type {[Child, Child][]} */
    const about = [
      ["Version", status.version],
      ["TLS for clients", tls(security?.client)],
      ["TLS for members", tls(security?.peer)],
    ];
    return [
      heading("Members", [badge(state), h("span", {}, state.detail)]),
      problemsOf(cluster).map(({ tone, message, advice }) => callout(tone, userText(message), h("div", {}, advice))),
      card("All members", null, memberTable(cluster)),
      zoneCard(status),
      card("Origins", null, originTable(cluster)),
      card("This member", null, h("div", { class: "padded" }, facts(about))),
    ];
  });
}
