// Copies of another cluster, and their origins.

import assert from "node:assert/strict";
import { eventually, PATIENCE_MS } from "./support/cluster.js";

/** A cluster with the instance `here` of `web`, and a standby copy of the instance `there`. */
async function withStandbyCopy(start) {
  const [east, cluster] = [await start(), await start()];
  await east.register("web", "there", { address: "10.1.0.1" });
  await cluster.register("web", "here");
  return { cluster, mirror: await cluster.mirror("east", east, ["--standby"]) };
}

const buttons = (tab) =>
  tab.page.locator("main table button:not(th *, .disclosure), main .heading button").allInnerTexts();

export async function standby_copy_is_no_problem_until_a_failover_and_accepts_only_overrides({ start, open }) {
  const { cluster } = await withStandbyCopy(start);
  const tab = await open(cluster.url());
  await tab.sees("Nothing is wrong");
  await tab.go("#/search?q=origin%3Deast");
  await tab.seesRows("Instances", ["east.there"]);
  await tab.go("#/hosts/10.1.0.1");
  await tab.sees("1 on standby");
  assert.deepEqual(await buttons(tab), ["Override"]);
  await tab.go("#/services/web?problems=1");
  await tab.sees("1 of 1, 1 on standby", "No instance matches the filters");
  await tab.go("#/services/web?instance=east.there&filter=origin%3Deast");
  await tab.sees("east: a standby copy");
  assert.deepEqual(await buttons(tab), ["Set minimum", "Set override", "Override", "Override"]);
  await tab.audit();

  await cluster.call("POST", "services/web/instances/here/drain", {});
  await tab.sees("Failed over", "active");
  await tab.go("#/overview");
  await tab.sees("1 draining; failed over to east");
  await tab.go("#/services/web");
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 1 });
  await tab.sees("below minimum");
  await tab.go("#/overview");
  await tab.sees("1 draining, the minimum is 1; failed over to east");
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 0 });
  await tab.go("#/services/web");
  await tab.click("Override east.there");
  await tab.fill({ Reason: "too far away" });
  await tab.confirm("Set");
  await eventually(async () => assert.deepEqual(await cluster.resolve("web"), []));
  await tab.sees("disabled", "too far away");
}

export async function origin_of_a_stopped_mirror_is_reported_as_suspect({ start, open }) {
  const { cluster, mirror } = await withStandbyCopy(start);
  const tab = await open(`${cluster.url()}/ui/#/members`);
  await tab.seesRows("Origins", ["east"]);
  await tab.sees("current", "s ago");
  mirror.kill();
  // Copies become suspect after 15 seconds, which is as long as one wait.
  await tab.page.getByText("suspect copies").waitFor({ timeout: 15_000 + 2 * PATIENCE_MS });
  await tab.audit();
  await tab.go("#/overview");
  await tab.seesRows("Problems", ["origin east in default"]);
  await tab.go("#/services/web?problems=1");
  await tab.seesRows("Instances", ["east.there"]);
  await tab.sees("standby, suspect");
}
