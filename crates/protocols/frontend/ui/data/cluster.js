// The members, the verdict, and how many failures the cluster can still survive.

import { count } from "../view/format.js";
import { noteRevision, use } from "./resources.js";

/** A member that has not responded to the leader for this long is shown as silent. */
const SILENT_MS = 3000;

/** The status of this member, which also tells the other resources when to read again. @returns {Resource<Status>} */
export function useStatus() {
  const load = async (/** @type {import("./resources.js").Get} */ get) => {
    const status = /** @type {Status} */ (await get("status"));
    noteRevision(status.header);
    return status;
  };
  return use("status", load, "volatile");
}

/** The status with the leader's list of members, if there is a leader. @returns {Resource<Cluster>} */
export function useCluster() {
  const { data: status, error } = useStatus();
  if (!status) return { data: null, error };
  if (!status.header.leaderId || !status.ready) return { data: { status, list: null }, error: null };
  /** @type {Resource<MemberList>} */
  const list = use("members", (get) => get("members"), "volatile");
  return { data: list.data || list.error ? { status, list: list.data } : null, error: null };
}

/** The origins of copies, in all namespaces. This needs the rule cluster-read. @returns {Resource<{ origins: OriginStatus[] }>} */
export const useOrigins = () => use("origins", (get) => get("origins"), "volatile");

/** @param {Cluster} cluster */
export const membersOf = ({ status, list }) => list?.members ?? status.members;

/** @param {Member} member */
export const memberName = ({ id, name }) => name || `member ${id}`;

/** @param {Member} member @param {Cluster} cluster @returns {State} */
export function memberState({ id, lastHeardMs, catchUp }, { status, list }) {
  if (catchUp) {
    const percent = catchUp.snapshotPercent;
    return { tone: "warn", label: percent === null ? "catching up" : `snapshot ${percent}% sent` };
  }
  if (id === list?.header.leaderId || id === status.header.memberId) return { tone: "good", label: "responds" };
  if (status.detailsHidden) return { tone: "unknown", label: "unknown" };
  // A leader has no time of contact for a member that was already dead at its election.
  const isSilent = list
    ? (lastHeardMs ?? Infinity) > SILENT_MS
    : status.silentMembers.some(({ memberId }) => memberId === id);
  if (isSilent) return { tone: "bad", label: "no response" };
  return list ? { tone: "good", label: "responds" } : { tone: "unknown", label: "unknown" };
}

/** @type {Map<string | undefined, State>} */
const VERDICTS = new Map([
  ["healthy", { tone: "good", label: "Healthy" }],
  ["degraded", { tone: "warn", label: "Degraded" }],
  ["unavailable", { tone: "bad", label: "Unavailable" }],
]);

/** The verdict of the member that serves this page. @param {Cluster} cluster @returns {State & { detail: string }} */
export const verdict = (cluster) => ({
  ...(VERDICTS.get(cluster.status.verdict) ?? { tone: "unknown", label: "Unknown" }),
  detail: tolerance(cluster),
});

/** The kinds of problems that are failures even while the cluster is available. */
const FAILURES = ["read-only", "member-down", "low-disk", "audit-failing", "service-down"];

/** @param {Cluster} cluster @returns {(ClusterProblem & { tone: Tone })[]} */
export const problemsOf = ({ status }) =>
  (status.problems ?? []).map((problem) => ({
    ...problem,
    tone: status.verdict === "unavailable" || FAILURES.includes(problem.kind) ? "bad" : "warn",
  }));

/** How many more voters may fail. @param {Cluster} cluster @returns {string} */
function tolerance(cluster) {
  if (cluster.status.verdict === "unavailable") return "Writes through this member fail.";
  if (!cluster.list) return "This member reaches no leader.";
  if (cluster.status.detailsHidden) return "The health of members needs the rule cluster-read.";
  const voters = membersOf(cluster).filter(({ voter }) => voter);
  const responding = voters.filter((member) => member.catchUp || memberState(member, cluster).tone === "good").length;
  const spare = responding - (Math.floor(voters.length / 2) + 1);
  const detail = `${responding} of ${count(voters.length, "voter")} ${responding === 1 ? "responds" : "respond"}`;
  return `Survives ${spare > 0 ? count(spare, "failure") : "no failure"}: ${detail}${zoneTolerance(cluster.status)}`;
}

/** Continues the text of `tolerance`. @param {Status} status @returns {string} */
function zoneTolerance({ zones = [] }) {
  if (zones.length === 0) return "";
  const fatal = zones.filter(({ survives }) => survives === false).map(({ zone }) => zone);
  if (fatal.length > 0) return `. Does not survive the loss of zone ${fatal.join(" or ")}.`;
  return zones.every(({ survives }) => survives) ? ". Survives the loss of any zone." : ". Some voters have no zone.";
}
