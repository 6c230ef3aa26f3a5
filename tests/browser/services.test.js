// The overview, services, hosts, the search, overrides and guards.

import assert from "node:assert/strict";
import { eventually } from "./support/cluster.js";

export async function overview_lists_the_worst_first_across_namespaces_and_follows_changes({ start, open }) {
  const cluster = await start();
  const tab = await open(cluster.url());
  await tab.sees("Nothing is registered yet");
  await cluster.register("api", "a");
  await tab.sees("Nothing is wrong");
  await cluster.registerFailing("api", "b", "disk full");
  await cluster.registerFailing("zoo", "a", "no database", { namespace: "prod" });
  await cluster.call("PUT", "guards", { scope: { zone: "b" } });
  await tab.seesRows("Problems", ["prod/zoo", "zone b", "api"]);
  await tab.sees("none available", "no database", "disk full");
  await tab.click("prod/zoo", "link");
  await tab.sees("Namespace prod", "critical");
}

export async function operator_searches_and_drains_by_keyboard_behind_nginx({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "web-1", { address: "10.0.0.7" });
  const tab = await open(`${await cluster.behindNginx()}/ui`);
  await tab.sees("Nothing is wrong");
  await tab.page.keyboard.type("/10.0.0.7");
  await tab.seesRows("Instances", ["web-1"]);
  await tab.choose("web-1");
  await tab.sees("return this instance");
  await tab.choose("Drain web-1");
  await tab.sees("In the namespace default", "send no new ones");
  await tab.choose("Drain");
  await eventually(async () => assert.deepEqual(await cluster.resolve("web"), []));
  await tab.page.getByRole("button", { name: "Enable web-1" }).waitFor();
  assert.equal(await tab.page.evaluate(() => document.activeElement.ariaLabel), "Enable web-1");
  await tab.choose("Hosts");
  await tab.sees("10.0.0.7", "none available");
}

export async function search_finds_every_field_and_follows_changes({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "one", {
    address: "10.1.1.1",
    tags: ["blue"],
    zone: "north",
    metadata: { team: "Shop" },
  });
  await cluster.register("mail", "two", { address: "10.2.2.2", version: "7.7" });
  const tab = await open(cluster.url());
  const cases = {
    web: ["one"],
    7.7: ["two"],
    BLUE: ["one"],
    two: ["two"],
    north: ["one"],
    "zone=north tag=blue": ["one"],
    "zone=blue": [],
    zone: [],
    "10.2.2.2:80": ["two"],
    "team=shop web": ["one"],
    "blue mail": [],
  };
  for (const [text, ids] of Object.entries(cases)) {
    await tab.fill({ Search: text });
    await tab.sees(`for “${text}”`);
    await tab.seesRows("Instances", ids);
  }
  await cluster.register("mail", "three", { tags: ["blue"] });
  await tab.seesRows("Instances", ["three"]);
  await tab.click("10.0.0.1:80", "link");
  await tab.sees("1 of 1", "three");
}

export async function filters_order_page_and_selection_survive_a_reload({ start, open }) {
  const cluster = await start();
  const endpoints = [{ address: "10.0.0.1", port: 80 }];
  const items = Array.from({ length: 54 }, (_, index) => ({
    register: { service: "web", id: `i${index}`, endpoints, zone: index % 2 ? "odd" : "even" },
  }));
  await cluster.call("POST", "batch", { items });
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  await tab.fill({ "Filter instances": "odd" });
  for (const name of ["Instance", "Instance", "Next", "i3"]) await tab.click(name);
  await tab.page.reload();
  await tab.seesRows("Instances", ["i3", "i1"]);
  await tab.sees("26–27 of 27", "Endpoints");
}

export async function each_tab_acts_in_the_namespace_that_it_shows({ start, open }) {
  const cluster = await start();
  for (const namespace of ["staging", "prod"]) await cluster.register("web", "a", { namespace });
  const first = await open(`${cluster.url()}/ui/?namespace=staging#/services/web`);
  const second = await open(`${cluster.url()}/ui/?namespace=staging#/hosts`);
  await second.click("Namespace staging");
  await second.click("prod", "link");
  await second.sees("Namespace prod", "10.0.0.1");
  await first.click("Drain a");
  await first.sees("In the namespace staging");
  await first.confirm("Drain");
  assert.deepEqual([await cluster.resolve("web", "staging"), await cluster.resolve("web", "prod")], [[], ["a"]]);
}

export async function eight_tabs_do_not_exhaust_the_connections_of_the_browser({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  for (let tabs = 0; tabs < 8; tabs += 1)
    await (await open(`${cluster.url()}/ui/#/hosts`)).seesRows("Hosts", ["10.0.0.1"]);
}

export async function instance_is_disabled_enabled_overridden_and_deregistered({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a", { zone: "north" });
  const tab = await open(`${cluster.url()}/ui/#/services/web?instance=a`);
  const steps = [
    ["Disable a", {}, "Disable", []],
    ["Enable a", {}, "Enable", ["a"]],
    ["Override a", { Effect: "No calls to a zone", Reason: "power" }, "Set", []],
    ["Clear no calls to zone north", {}, "Clear", ["a"]],
    ["Override a", { Effect: "Another weight for an instance", Weight: "7", Reason: "canary" }, "Set", ["a"]],
    ["Clear weight 7 for a", {}, "Clear", ["a"]],
    ["Deregister a", {}, "Deregister", []],
  ];
  for (const [button, fields, confirm, resolved] of steps) {
    await tab.click(button);
    await tab.fill(fields);
    await tab.confirm(confirm);
    assert.deepEqual(await cluster.resolve("web"), resolved, button);
  }
  await tab.sees("No instances");
}

export async function guard_is_raised_and_dropped_and_a_refusal_shows_its_reason({ start, open }) {
  const cluster = await start();
  const tab = await open(`${cluster.url()}/ui/#/guards`);
  tab.expected = /status of 400/;
  await tab.click("Raise guard");
  await tab.fill({ Protects: "all namespaces" });
  await tab.sees("In all namespaces");
  await tab.fill({ Protects: "a service", Service: "no name!" });
  await tab.click("Raise");
  await tab.sees("INVALID_ARGUMENT");
  await tab.audit();
  await tab.fill({ Service: "web" });
  await tab.confirm("Raise");
  await tab.click("Drop service default/web");
  await tab.confirm("Drop");
  await tab.sees("No guard is raised");
}

export async function search_lists_exact_matches_first({ start, open }) {
  const cluster = await start();
  await cluster.registerFailing("web", "web-10", "down", { address: "10.0.0.10" });
  await cluster.register("web", "web-1");
  const tab = await open(`${cluster.url()}/ui/#/search?q=web-1`);
  await tab.seesRows("Instances", ["web-1", "web-10"]);
  await tab.go("#/hosts?filter=10.0.0.1");
  await tab.seesRows("Hosts", ["10.0.0.1", "10.0.0.10"]);
}

export async function link_to_an_instance_scrolls_to_it({ start, open }) {
  const cluster = await start();
  for (let index = 0; index < 25; index += 1) await cluster.register("web", `i${index}`);
  const tab = await open(`${cluster.url()}/ui/#/search?q=i24`);
  await tab.click("i24", "link");
  const { y, height } = await tab.page.locator("tr.details").boundingBox();
  assert.ok(y > 0 && y + height <= tab.page.viewportSize().height, `the details begin at ${y}`);
}

export async function overview_blames_no_instance_that_only_warns({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a", { checks: [{ name: "own", reported: {} }] });
  await cluster.call("PUT", "services/web/instances/a/checks/own", { health: "warning", output: "slow" });
  await cluster.register("web", "b");
  await cluster.call("POST", "services/web/instances/b/drain", {});
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 2 });
  const tab = await open(cluster.url());
  await tab.sees("the minimum is 2\nb: ");
  await tab.seesRows("Problems", ["web"]);
}

export async function instance_shows_when_it_left_and_not_its_latest_event({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  await cluster.call("POST", "services/web/instances/a/drain", {});
  const [left] = (await cluster.call("GET", "events?kinds=left")).events;
  await eventually(() => assert.ok(Date.now() > left.atMs));
  await cluster.call("POST", "services/web/instances/a/disable", {});
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  assert.equal(await tab.page.locator("td time").getAttribute("datetime"), new Date(left.atMs).toISOString());
}

export async function dialog_stays_open_during_a_slow_write_and_reports_it({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  const held = new Promise((resolve) => tab.page.route(/\/drain/, resolve));
  await tab.click("Drain a");
  await tab.click("Drain");
  const route = await held;
  await tab.page.getByText("Cancel").click({ force: true });
  await tab.page.keyboard.press("Escape");
  await tab.page.keyboard.press("Escape");
  await tab.sees("Drain a?");
  await route.continue();
  await tab.sees("a is draining.");
}

/** The responses are fixed, because real waits take over a minute. */
export async function wait_fails_with_laggards_and_notes_skipped_members({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  const laggards = [{ memberId: 2, session: null, problem: "it does not respond" }];
  let propagation = { laggards, laggardCount: 1, skipped: [] };
  await tab.page.route(/\/drain/, (route) =>
    route.fulfill({ json: route.request().postDataJSON().propagate ? { propagation } : {} }),
  );
  await tab.click("Drain a");
  await tab.page.getByLabel("Wait until").check();
  await tab.click("Drain");
  await tab.sees("clients may not have it yet: member 2 (it does not respond)");
  propagation = { laggards: [], laggardCount: 0, skipped: laggards };
  await tab.confirm("Drain");
  await tab.sees("a is draining.", "not waited for: member 2");
}
