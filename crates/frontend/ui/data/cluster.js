// The members, and how many failures the cluster can still survive.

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
export function memberState({ id, lastHeardMs }, { status, list }) {
  if (id === list?.header.leaderId || id === status.header.memberId) return { tone: "good", label: "responds" };
  if (status.detailsHidden) return { tone: "unknown", label: "unknown" };
  // A leader has no time of contact for a member that was already dead at its election.
  const isSilent = list
    ? (lastHeardMs ?? Infinity) > SILENT_MS
    : status.silentMembers.some(({ memberId }) => memberId === id);
  if (isSilent) return { tone: "bad", label: "no response" };
  return list ? { tone: "good", label: "responds" } : { tone: "unknown", label: "unknown" };
}

/** How many more voters may fail. @param {Cluster} cluster @returns {State & { detail: string }} */
export function tolerance(cluster) {
  if (!cluster.list)
    return { tone: "bad", label: "No leader", detail: "This member reaches no leader, and accepts no writes." };
  const voters = membersOf(cluster).filter(({ voter }) => voter);
  if (cluster.status.detailsHidden)
    return { tone: "unknown", label: "Unknown", detail: "The health of members needs the rule cluster-read." };
  const responding = voters.filter((member) => memberState(member, cluster).tone === "good").length;
  const spare = responding - (Math.floor(voters.length / 2) + 1);
  const detail = `${responding} of ${count(voters.length, "voter")} ${responding === 1 ? "responds" : "respond"}`;
  if (spare < 0) return { tone: "bad", label: "No quorum", detail };
  if (spare > 0)
    return { tone: responding < voters.length ? "warn" : "good", label: `Survives ${count(spare, "failure")}`, detail };
  return { tone: responding < voters.length ? "bad" : "idle", label: "Survives no failure", detail };
}
