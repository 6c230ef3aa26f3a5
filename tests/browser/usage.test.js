// Usage and quotas.

import assert from "node:assert/strict";

/** @typedef {import("./support/browser.js").Tab} Tab */
/** @typedef {{ start: () => Promise<import("./support/cluster.js").Cluster>, open: (address: string) => Promise<Tab> }} Fixture */

/** @param {Fixture} fixture */
export async function usage_is_traced_to_a_prefix_and_its_quota_is_set_edited_and_cleared({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  for (const key of ["shop/carts/1", "shop/carts/2", "blog/a"]) await cluster.put(key, "x");
  const tab = await open(`${cluster.url()}/ui/#/usage`);
  await tab.sees("1 instance, 3 keys", "key bytes", "No quotas");
  await tab.seesRows("Largest services", ["default/web"]);
  await tab.seesRows("Largest prefixes", ["default/shop/*", "default/blog/*"]);
  await tab.click("default/shop/*", "link");
  await tab.seesRows("Largest prefixes", ["default/shop/carts/*"]);
  await tab.click("Show all", "link");

  const pattern = "default/shop/*";
  await tab.click("New quota");
  await tab.fill({ Pattern: pattern, Instances: "0", Keys: "2" });
  await tab.confirm("Save");
  await tab.sees("0 of 0", "2 of 2", "100 %");
  await tab.audit();
  await tab.click(`Edit ${pattern}`);
  await tab.fill({ Instances: "", Keys: "8" });
  await cluster.call("PUT", "quotas", { pattern, maxKeys: 5 });
  await tab.click("Save");
  await tab.sees("Another writer has changed this quota", "+ Keys: 5");
  await tab.confirm("Save");
  await tab.sees("2 of 8", "25 %");
  await tab.click(`Clear ${pattern}`);
  await tab.confirm("Clear");
  await tab.sees("No quotas");
}

/** @param {Fixture} fixture */
export async function narrow_token_sees_only_its_own_usage_and_quotas({ start, open }) {
  const cluster = await start();
  const { secret, token } = await cluster.enforce([], ["key-write default/shop/*"]);
  for (const team of ["shop", "secret"])
    await cluster.call("PUT", "quotas", { pattern: `default/${team}/*`, maxKeys: 9 });
  await cluster.lock("secret/job");
  cluster.token = secret;
  await cluster.lock("shop/job");
  const tab = await open(`${cluster.url()}/ui/#/usage`);
  await tab.signIn(secret);
  await tab.sees("may not read the totals", "1 of 9", token.id);
  await tab.seesRows("Quotas", ["default/shop/*"]);
  await tab.seesRows("Largest prefixes", ["default/shop/*"]);
  assert.deepEqual(await tab.page.locator("main .actions button:enabled").allInnerTexts(), []);
  await tab.go("#/locks");
  await tab.sees("shop/job", token.id);
}

/** @param {Fixture} fixture */
export async function usage_marks_unreadable_numbers_and_omitted_quotas({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  await cluster.put("web/pool", "1");
  await cluster.call("PUT", "quotas", { pattern: "default/web*", maxInstances: 9, maxKeys: 1 });
  const { secret } = await cluster.enforce(["read default/*", "cluster-read"]);
  const tab = await open(`${cluster.url()}/ui/#/usage`);
  await tab.signIn(secret);
  await tab.sees("1 of 9", "are omitted");
  const cells = await tab.page.locator('table[aria-label="Quotas"] td').allInnerTexts();
  assert.deepEqual(cells.slice(2, 5), ["unknown", "unknown", "unknown"]);
}

/** @param {Fixture} fixture */
export async function usage_below_level_4_advises_the_upgrade_and_offers_no_quota({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  const tab = await open(`${cluster.url()}/ui/#/services`);
  await tab.page.route("**/v1/upgrade", (route) => route.fulfill({ json: { featureLevel: 3 } }));
  await tab.go("#/usage");
  await tab.sees("quorate upgrade finish", "default/web");
  assert.equal(await tab.page.getByText("New quota").count(), 0);
}
