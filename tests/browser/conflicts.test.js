// Dialogs beside other writers.

import assert from "node:assert/strict";

/** @typedef {import("./support/browser.js").Tab} Tab */
/** @typedef {{ start: () => Promise<import("./support/cluster.js").Cluster>, open: (address: string) => Promise<Tab> }} Fixture */

/** Runs `change` after the editor has read the role, and before its write arrives. @param {Tab} tab @param {() => Promise<unknown>} change */
function beforeNextWrite(tab, change) {
  return tab.page.route("**/v1/roles/_", (route) => change().then(() => route.continue()), { times: 1 });
}

/** @param {Fixture} fixture */
export async function role_editor_keeps_its_text_and_a_change_that_overtakes_its_write({ start, open }) {
  const cluster = await start();
  const tab = await open(`${cluster.url()}/ui/#/access`);
  tab.expected = /status of 412/;
  const stored = async () => (await cluster.call("GET", "roles")).roles.find(({ name }) => name === "shop")?.rules;
  for (const [button, fields, rules, message] of [
    ["New role", { Name: "shop" }, ["read a/*"], "A role with this name exists"],
    ["Edit shop", {}, ["read b/*"], "Another writer has changed this role"],
    ["Edit shop", {}, undefined, "Another writer has deleted this role"],
  ]) {
    await tab.click(button);
    await tab.fill({ ...fields, Rules: "cluster-read" });
    await beforeNextWrite(tab, () => cluster.call(rules ? "PUT" : "DELETE", "roles/shop", { rules }));
    await tab.click("Save");
    await tab.sees(message);
    assert.deepEqual(await stored(), rules);
    assert.equal(await tab.page.locator("dialog textarea").inputValue(), "cluster-read");
    await tab.confirm(rules ? "Cancel" : "Save");
    await tab.sees(rules?.[0] ?? "The role is saved");
  }
  assert.deepEqual(await stored(), ["cluster-read"]);
}

/** @param {Fixture} fixture */
export async function dialogs_for_minimums_and_overrides_show_a_concurrent_change_first({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  const tab = await open(`${cluster.url()}/ui/#/services/web?instance=a`);
  await tab.sees("no minimum");
  await tab.click("Set minimum");
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 3 });
  await tab.click("Set");
  await tab.sees("Another writer has changed this minimum", "+ 3");
  assert.equal((await cluster.call("GET", "services/web/settings")).settings.minAvailable, 3);
  await tab.confirm("Set");

  const target = { service: "web", disable: { id: "a" } };
  for (const [button, fields, confirm] of [
    ["Override a", { Reason: "maintenance" }, "Set"],
    ["Clear no calls to a", {}, "Clear"],
  ]) {
    const reason = `incident before ${confirm}`;
    await tab.click(button);
    await tab.fill(fields);
    await cluster.call("PUT", "overrides", { target, reason });
    await tab.click(confirm);
    await tab.sees("Nothing was written", `+ ${reason}`);
    assert.equal((await cluster.call("GET", "overrides")).overrides[0].reason, reason);
    await tab.confirm(confirm);
  }
  assert.deepEqual(await cluster.resolve("web"), ["a"]);
}
