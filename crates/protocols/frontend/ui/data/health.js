// The states of instances and services. The worker uses this module too.

/** Tones from the worst to the best. @type {Tone[]} */
const ORDER = ["bad", "warn", "unknown", "idle", "good"];

/** Sorts the worst first. @param {{ tone: Tone }} state */
export const rank = ({ tone }) => ORDER.indexOf(tone);

/** Whether an instance counts towards a minimum: lookups return it, it has a weight, and it is not suspect. @param {Instance} instance */
export function isAvailable({ availability, health, liveness, weight }) {
  const isAlive = liveness !== "lapsed" && liveness !== "suspect";
  return isAlive && weight > 0 && availability === "enabled" && (health === "passing" || health === "warning");
}

/** Whether an instance is a standby copy that lookups leave out. The API also reports it as disabled by an override. @param {Instance} instance */
export const isIdle = ({ origin }) => origin?.idle === true;

/** The origins whose standby copies have replaced the local instances of a service. @param {Instance[]} instances */
export function failoverOrigins(instances) {
  const names = instances.flatMap(({ origin, availability }) =>
    origin?.standby && availability === "enabled" ? [origin.name] : [],
  );
  return [...new Set(names)].sort();
}

/** The counts of a service or a host. @param {Instance[]} instances */
export function countsOf(instances) {
  const standby = instances.filter(isIdle).length;
  return { instances: instances.length - standby, available: instances.filter(isAvailable).length, standby };
}

/** @param {Instance} instance */
export const isProblem = (instance) =>
  isIdle(instance) ? instance.liveness === "suspect" : instanceState(instance).tone !== "good";

/** @param {Instance} instance @returns {State} */
export function instanceState({ availability, health, liveness, weight, origin }) {
  if (origin?.idle && !origin.standby) return { tone: "warn", label: "demoted, suspect" };
  if (origin?.idle)
    return liveness === "suspect" ? { tone: "warn", label: "standby, suspect" } : { tone: "idle", label: "standby" };
  const also = availability === "enabled" ? "" : `, ${availability}`;
  if (liveness === "lapsed") return { tone: "bad", label: `lapsed${also}` };
  if (health === "critical") return { tone: "bad", label: `critical${also}` };
  if (availability !== "enabled") return { tone: "idle", label: availability };
  if (weight === 0) return { tone: "idle", label: "weight 0" };
  if (health === "unknown") return { tone: "unknown", label: "not checked yet" };
  if (liveness === "suspect") return { tone: "warn", label: "suspect" };
  if (origin?.standby) return { tone: "good", label: "active" };
  return health === "warning" ? { tone: "warn", label: "warning" } : { tone: "good", label: "available" };
}

/** @param {Omit<Summary, "name">} counts */
export const isBelowMinimum = ({ available, failover = 0, minAvailable = 0 }) => available - failover < minAvailable;

/** The state of a service or a host. @param {Omit<Summary, "name">} counts @returns {State} */
export function groupState(counts) {
  const { instances, available, suspect = 0, standby = 0 } = counts;
  if (available === 0 && suspect > 0) return { tone: "bad", label: "only suspects" };
  if (available === 0 && instances > 0) return { tone: "bad", label: "none available" };
  if (isBelowMinimum(counts)) return { tone: "bad", label: "below minimum" };
  if (instances === 0) return { tone: "idle", label: standby ? "standby" : "no instances" };
  return available < instances ? { tone: "warn", label: "degraded" } : { tone: "good", label: "available" };
}

/** @param {OriginStatus} origin @returns {State} */
export const originState = ({ suspect }) =>
  suspect ? { tone: "warn", label: "suspect copies" } : { tone: "good", label: "current" };

/** Sorts the worst first: by state, then by the share of available instances. @param {Omit<Summary, "name">} counts */
export const groupRank = (counts) => 2 * rank(groupState(counts)) + counts.available / Math.max(1, counts.instances);

/** @param {Endpoint} endpoint */
export const hostAndPort = ({ address, port }) => `${address.includes(":") ? `[${address}]` : address}:${port}`;
