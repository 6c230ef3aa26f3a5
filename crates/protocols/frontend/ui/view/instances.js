// The table of instances, with the details of the selected instance.

import { deregister, setAvailability } from "../actions/instances.js";
import { setOverride } from "../actions/overrides.js";
import { mayDrain, mayOperate, mayRegister } from "../data/access.js";
import { hostAndPort, instanceState, isIdle, rank } from "../data/health.js";
import { actions, badge, button, chips, facts, link, time, userText } from "./components.js";
import { h } from "./dom.js";
import { duration } from "./format.js";
import { href, param, setParams } from "./route.js";
import { table } from "./table.js";

/** @type {Record<string, Tone>} */
const HEALTH_TONES = { passing: "good", warning: "warn", critical: "bad" };

/** What a check does, such as `GET /health`. @param {Check} check */
function probeText({ name, http, tcp, grpc, options }) {
  if (http) return `${options?.method || http.method || "GET"} ${http.path || "/"}`;
  if (grpc) return `gRPC health ${grpc.service}`.trim();
  return tcp ? "TCP connect" : `reported check ${name}`;
}

/** The first check that fails, with its output; empty if there is none. @param {Instance} instance */
function failure({ checks }) {
  const failing =
    checks.find(({ health }) => health === "critical") ?? checks.find(({ health }) => health === "warning");
  return failing ? `${probeText(failing.check)}${failing.output && ` → ${failing.output}`}` : "";
}

/** @param {Instance} instance */
function address({ endpoints }) {
  const more = endpoints.length > 1 && h("span", { class: "faint" }, ` +${endpoints.length - 1}`);
  return [link(href("hosts", endpoints[0].address), hostAndPort(endpoints[0])), more];
}

/** @param {Instance} instance */
function overrideButton(instance) {
  const { service, id } = instance;
  return button("Override", () => setOverride(service, instance), { of: id, needs: !mayOperate(service) && "operate" });
}

/** @param {NonNullable<Instance["origin"]>} origin */
const originText = ({ name, standby }) => [
  userText(name),
  `: a ${standby ? "standby " : ""}copy, which only its mirror and overrides can change`,
];

/** @param {Instance} instance */
function rowActions(instance) {
  const { service, id, availability, overrides } = instance;
  if (availability === "disabled" && !isIdle(instance) && overrides.some((kind) => !kind.endsWith("weight"))) {
    return h(
      "a",
      { class: "button", href: href("overrides", "", { filter: service }), "aria-label": `Overrides of ${id}` },
      "Overrides",
    );
  }
  if (instance.origin) return overrideButton(instance);
  const verb = availability === "enabled" ? "Drain" : "Enable";
  return button(verb, () => setAvailability(verb, instance), {
    of: id,
    needs: !mayDrain(service) && "register or operate",
  });
}

/** @param {Explained} row */
function details({ instance, explanation }) {
  const { service, id, endpoints, origin } = instance;
  const checks = instance.checks.map(({ check, health, output }) => {
    const target =
      check.http || check.tcp || check.grpc
        ? ` at ${hostAndPort(endpoints[check.endpoint])}, every ${duration(check.intervalMs)}`
        : "";
    const state = badge({ tone: HEALTH_TONES[health] ?? "unknown", label: health });
    return h(
      "div",
      {},
      state,
      " ",
      h("strong", {}, check.name),
      " ",
      h("code", {}, probeText(check)),
      target,
      output && h("pre", {}, output),
    );
  });
  return [
    facts([
      ["Lookups", userText(explanation ? explanation : "return this instance")],
      origin ? ["Origin", originText(origin)] : ["Checks", checks.length ? checks : "none"],
      [
        "Endpoints",
        chips(endpoints.map((endpoint) => `${endpoint.protocol && `${endpoint.protocol}://`}${hostAndPort(endpoint)}`)),
      ],
      ["Registered", [time(instance.registeredAtMs), instance.owner && [" by ", userText(instance.owner)]]],
      [
        "Lease",
        instance.leaseId ? `${instance.leaseId}, ${instance.liveness}` : "none: it stays until it is deregistered",
      ],
      ["Region", userText(instance.region)],
      ["Load", instance.load ?? "not reported"],
      ["Tags", chips(instance.tags)],
      ["Metadata", chips(Object.entries(instance.metadata).map(([name, value]) => `${name}=${value}`))],
    ]),
    actions(
      !origin &&
        instance.availability !== "disabled" &&
        button("Disable", () => setAvailability("Disable", instance), {
          of: id,
          needs: !mayDrain(service) && "register or operate",
        }),
      overrideButton(instance),
      !origin &&
        button("Deregister", () => deregister(instance), {
          of: id,
          kind: "danger",
          needs: !mayRegister(service) && "register",
        }),
    ),
  ];
}

/**
 * Shows instances. On the page of their service, `leftAt` has the time at which each last left the responses, and a
 * row opens its details.
 * @param {Explained[]} rows @param {{ leftAt?: Map<string, number>, order?: string }} options
 */
export function instanceTable(rows, { leftAt, order = "State" } = {}) {
  const selected = leftAt ? param("instance") : "";
  const name = (/** @type {Instance} */ { service, id }) => {
    if (!leftAt) return link(href("services", service, { instance: id }), id);
    const onclick = () => setParams({ instance: selected === id ? "" : id });
    return h(
      "button",
      { type: "button", class: "disclosure", "aria-expanded": String(selected === id), onclick },
      userText(id),
    );
  };
  const state = (/** @type {Explained} */ { instance, included, explanation }) => {
    const atMs = !included && leftAt?.get(instance.id);
    const reason = failure(instance) || (instance.overrides.length > 0 && !isIdle(instance) && explanation);
    return [
      badge(instanceState(instance)),
      atMs && h("span", { class: "faint" }, " left the responses ", time(atMs)),
      reason && h("small", {}, userText(reason)),
    ];
  };
  /** @type {Column<Explained>[]} */
  const columns = [
    { title: "Instance", cell: ({ instance }) => name(instance), sort: ({ instance }) => instance.id },
    {
      title: "Service",
      cell: ({ instance }) => link(href("services", instance.service), instance.service),
      sort: ({ instance }) => instance.service,
    },
    { title: "State", kind: "wide", cell: state, sort: ({ instance }) => rank(instanceState(instance)) },
    {
      title: "Address",
      cell: ({ instance }) => address(instance),
      sort: ({ instance }) => hostAndPort(instance.endpoints[0]),
    },
    {
      title: "Origin",
      cell: ({ instance }) => userText(instance.origin?.name ?? "local"),
      sort: ({ instance }) => instance.origin?.name ?? "",
    },
    { title: "Version", cell: ({ instance }) => userText(instance.version), sort: ({ instance }) => instance.version },
    { title: "Zone", cell: ({ instance }) => userText(instance.zone), sort: ({ instance }) => instance.zone },
    {
      title: "Weight",
      kind: "number",
      cell: ({ instance }) => instance.weight,
      sort: ({ instance }) => instance.weight,
    },
    { title: "Actions", kind: "actions", cell: ({ instance }) => rowActions(instance) },
  ];
  const hidden = [leftAt && "Service", !rows.some(({ instance }) => instance.origin) && "Origin"];
  return table({
    label: "Instances",
    columns: columns.filter(({ title }) => !hidden.includes(title)),
    rows,
    key: ({ instance }) => (leftAt ? instance.id : `${instance.service}/${instance.id}`),
    order,
    reveal: selected,
    details: (row) => row.instance.id === selected && details(row),
  });
}
