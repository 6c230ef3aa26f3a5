// The demo, and the pages for minimums, timelines, callers and versions.

import assert from "node:assert/strict";

export async function start_page_shows_the_problems_of_the_demo({ start, open }) {
  const cluster = await start({ flags: ["--demo"] });
  const tab = await open(cluster.url());
  await tab.seesRows("Problems", ["payments", "catalog"]);
  await tab.sees(
    "below minimum",
    "payments-3: check health is critical: HTTP 503",
    "catalog-4: it is draining",
    "17 available",
  );
}

export async function demo_has_a_timeline_callers_a_graph_keys_and_a_lock({ start, open }) {
  const cluster = await start({ nodes: 3, flags: ["--demo"] });
  const tab = await open(`${cluster.url()}/ui/#/services/payments`);
  await tab.page.locator("main").getByRole("link", { name: "Timeline" }).click();
  await tab.sees("payments/payments-3", "HTTP 503", "Available instances by version");
  await tab.audit();
  await tab.go("#/services/checkout?tab=callers");
  await tab.seesRows("Callers", ["storefront"]);
  await tab.seesRows("Used services", ["cart", "inventory", "payments", "shipping"]);
  await tab.audit();
  await tab.go("#/graph");
  await tab.sees("The complete observation began");
  assert.equal(await tab.page.locator(".edge").count(), 10);
  await tab.page.setViewportSize({ width: 1300, height: 900 });
  const hiddenPixels = await tab.page.locator(".graph").evaluate((box) => box.scrollWidth - box.clientWidth);
  assert.equal(hiddenPixels, 0, "the graph fits the window");
  await tab.audit();
  await tab.page
    .locator(".graph")
    .getByRole("link", { name: /payments.*2 of 3 available/ })
    .press("Enter");
  await tab.seesRows("Instances", ["payments-3", "payments-1", "payments-2"]);
  await tab.go("#/keys/shop%2Fdb%2Fpool");
  await tab.sees("for the sale", "first deployment");
  await tab.go("#/locks");
  await tab.seesRows("Locks", ["shop/locks/stock-import"]);
}

export async function callers_of_other_members_are_shown_and_a_dead_member_is_named({ start, open }) {
  const cluster = await start({ nodes: 3 });
  await cluster.register("web", "a");
  for (const member of [2, 3]) {
    const headers = { "quorate-client-id": `client-${member}` };
    await fetch(`${cluster.url(member)}/v1/services/web/instances`, { headers });
  }
  const tab = await open(`${cluster.url()}/ui/#/services/web?tab=callers`);
  await tab.seesRows("Callers", ["client-2", "client-3"]);
  assert.equal(await tab.page.getByText("Callers may be missing").count(), 0);
  await cluster.kill(3);
  await tab.sees("Callers may be missing", "3 does not respond", "The time of observation is unknown");
  await tab.seesRows("Callers", ["client-2"]);
  await tab.audit();
}

export async function drain_below_the_minimum_shows_the_refusal_and_can_be_forced({ start, open }) {
  const cluster = await start();
  for (const id of ["a", "b"]) await cluster.register("web", id);
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  tab.expected = /status of 4.*\/drain/;
  await tab.click("Set minimum");
  await tab.fill({ "Available instances": "2" });
  await tab.confirm("Set");
  await tab.sees("minimum 2");
  await tab.click("Drain a");
  await tab.click("Drain");
  await tab.sees("BELOW_MINIMUM");
  assert.deepEqual(await cluster.resolve("web"), ["a", "b"]);
  await tab.confirm("Overrule the minimum");
  await tab.sees("below minimum");
}

export async function override_of_a_version_withdraws_it_until_it_is_cleared({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "old", { version: "1.0" });
  await cluster.register("web", "new", { version: "2.0" });
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 2 });
  tab.expected = /status of 409/;
  await tab.click("Set override");
  await tab.fill({ Effect: "No calls to a version", Version: "1.0", Reason: "crashes" });
  await tab.click("Set");
  await tab.sees("Overrule the minimum");
  await tab.fill({ Version: "2.0" });
  assert.equal(await tab.page.getByText("Overrule the minimum").count(), 0, "other values cannot be forced");
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 0 });
  await tab.confirm("Set");
  assert.deepEqual(await cluster.resolve("web"), ["old"]);
  await tab.click("Clear no calls to version 2.0");
  await tab.confirm("Clear");
  assert.deepEqual(await cluster.resolve("web"), ["new", "old"]);
}

export async function host_drain_names_the_refused_instances_and_can_be_forced({ start, open }) {
  const cluster = await start();
  for (const service of ["api", "web"]) await cluster.register(service, "a");
  await cluster.register("web", "b", { address: "10.0.0.2", weight: 0 });
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 1 });
  await cluster.call("PATCH", "services/api/settings", { minAvailable: 1 });
  const tab = await open(`${cluster.url()}/ui/#/hosts/10.0.0.1`);
  await tab.click("Drain host");
  await tab.click("Drain");
  await tab.sees("BELOW_MINIMUM", "Changed 0 of 2", "default/api/a", "default/web/a");
  assert.deepEqual([await cluster.resolve("api"), await cluster.resolve("web")], [["a"], ["a", "b"]]);
  await tab.confirm("Overrule the minimum");
  assert.deepEqual([await cluster.resolve("api"), await cluster.resolve("web")], [[], ["b"]]);
  await tab.sees("0 of 2");
  await tab.click("Enable host");
  await tab.confirm("Enable");
  await tab.go("#/services/web");
  await tab.sees("1 of 2", "weight 0");
  await tab.go("#/services/nope");
  await tab.sees("No service with this name");
}

export async function host_drain_includes_overridden_instances_beyond_the_listed_ones({ start, open }) {
  const cluster = await start();
  const endpoints = [{ address: "10.0.0.1", port: 80 }];
  const items = Array.from({ length: 501 }, (_, index) => ({
    register: { service: "web", id: `i${index}`, endpoints },
  }));
  await cluster.call("POST", "batch", { items });
  await cluster.register("web", "other", { namespace: "prod" });
  const target = { service: "web", disable: { id: "i0" } };
  await cluster.call("PUT", "overrides", { target, reason: "repair" });
  const tab = await open(`${cluster.url()}/ui/#/hosts/10.0.0.1`);
  await tab.click("Drain host");
  await tab.confirm("Drain");
  await tab.sees("Changed 501 of 501", "Overrides disable 1", "Other namespaces have 1 instance");
  await cluster.call("DELETE", "overrides", { target });
  assert.deepEqual(await cluster.resolve("web"), []);
  await tab.click("Drain host");
  await tab.click("Also in other namespaces", "checkbox");
  await tab.sees("In all namespaces");
  await tab.confirm("Drain");
  assert.deepEqual(await cluster.resolve("web", "prod"), []);
}

export async function override_keeps_the_typed_service_and_needs_consent_without_a_match({ start, open }) {
  const cluster = await start();
  for (const service of ["api", "web"]) await cluster.register(service, "a", { zone: "north", version: "1.0" });
  const tab = await open(`${cluster.url()}/ui/#/overrides`);
  await tab.click("Set override");
  await tab.fill({ Service: "web", Effect: "No calls to a zone", Zone: "north", Reason: "power" });
  await tab.confirm("Set");
  assert.deepEqual([await cluster.resolve("api"), await cluster.resolve("web")], [["a"], []]);
  tab.expected = /status of 404/;
  await tab.click("Set override");
  await tab.fill({ Service: "api", Effect: "No calls to a version", Version: "1.1", Reason: "crashes" });
  await tab.click("Set");
  await tab.sees("NOT_FOUND");
  await tab.click("Also if no instance matches yet", "checkbox");
  await tab.confirm("Set");
  await tab.sees("no calls to version 1.1");
}
