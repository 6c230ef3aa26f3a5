// What the token of this tab may do. The member decides; the pages only avoid requests that it would refuse.

import { namespace } from "../api.js";
import { useStatus } from "./cluster.js";
import { read } from "./resources.js";

/** @type {Access | null} */
let access = null;

/** @type {Access} */
const OPEN = { enforced: false, tokenId: "", roles: [], rules: [], keyRules: [], mirrorRules: [], tokenProblem: "" };

/** @returns {Resource<Access>} */
export function useAccess() {
  /** @type {Resource<Access>} */
  const { data, error } = read("access", {}, [], "rare");
  // The response takes seconds while another member hangs. An open cluster need not wait for it.
  const isOpen = useStatus().data?.security?.accessEnforced === false;
  access = data ?? (isOpen ? OPEN : access);
  return { data: access, error };
}

/** @param {string} pattern @param {string} name */
const matches = (pattern, name) => (pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern);

/**
 * Whether a rule allows one of the actions. The name `*` stands for all names, and null for any name.
 * @param {string[]} actions @param {string | null} name
 */
function allows(actions, name = null, space = namespace()) {
  if (!access) return false;
  if (!access.enforced) return true;
  return [...access.rules, ...access.keyRules].some((rule) => {
    const [, action = "", spaces, names = ""] = /^(\S+)(?: ([^/]*)\/(.*))?$/s.exec(rule) ?? [];
    return (
      actions.includes(action) &&
      (spaces === undefined || (matches(spaces, space) && (name === null || matches(names, name))))
    );
  });
}

/** @typedef {(name: string | null, space?: string) => boolean} Permission */

/** @type {Permission} */
export const mayRead = (service, space) => allows(["read", "register", "operate"], service, space);
/** @type {Permission} */
export const mayRegister = (service) => allows(["register"], service);
/** @type {Permission} */
export const mayDrain = (service) => allows(["register", "operate"], service);
/** @type {Permission} */
export const mayOperate = (service, space) => allows(["operate"], service, space);
/** @type {Permission} */
export const mayReadKey = (key, space) => allows(["key-read", "key-write"], key, space);
/** @type {Permission} */
export const mayWriteKey = (key) => allows(["key-write"], key);
export const mayReadCluster = () => allows(["cluster-read"]);
export const mayManageCluster = () => allows(["cluster-manage"]);
export const mayManageAccess = () => allows(["access-manage"]);
