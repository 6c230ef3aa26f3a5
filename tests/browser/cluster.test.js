// Members, tokens and roles.

import assert from "node:assert/strict";
import { eventually } from "./support/cluster.js";

/** @param {{ start: Function, open: Function }} fixtures */
export async function members_page_shows_zones_spares_and_progress({ start, open }) {
  const cluster = await start({ nodes: 0 });
  const peers = `--peers=${[1, 2, 3].map((member) => cluster.peer(member))}`;
  const kills = ["a", "b", "c"].map((zone, index) => cluster.serve(index + 1, zone, [peers, `--zone=${zone}`]));
  await eventually(() => cluster.put("started", ""));
  cluster.serve(4, "d", [`--join=${cluster.peer(1)}`, "--spare", "--zone=c"]);
  const tab = await open(`${cluster.url()}/ui/#/members`);
  tab.expected = /Failed to load resource/;
  await tab.sees("Survives the loss of any zone", "quorum remains", "spare");
  await tab.seesRows("Zones", ["a", "b", "c"]);
  await kills[2]();
  await tab.sees("Does not survive the loss of zone a or b", "quorum is lost");
  // A real transfer would end before the page reads it.
  const json = await eventually(() => cluster.call("GET", "members"));
  json.members.at(-1).catchUp = { entriesBehind: 900, snapshotPercent: 40 };
  await tab.page.route(/\/v1\/members/, (route) => route.fulfill({ json }));
  await tab.sees("snapshot 40% sent");
  await tab.audit();
  for (const member of json.members) member.clientAddress = `registry-${member.id}.eu-central-1.example.internal:7300`;
  await tab.page.setViewportSize({ width: 1280, height: 900 });
  await tab.sees("example.internal");
  const card = await tab.page.locator(".card").first().boundingBox();
  const actions = await tab.page.locator("td.is-actions").first().boundingBox();
  assert.ok(actions.x + actions.width <= card.x + card.width, "the actions are cut off");
}

export async function overview_shows_killed_members_until_the_last_one_is_gone({ start, open }) {
  const cluster = await start({ nodes: 3 });
  const tab = await open(`${cluster.url(2)}/ui/#/members`);
  tab.expected = /Failed to load resource/;
  await tab.click("Make leader dev-3");
  await tab.confirm("Transfer");
  assert.equal((await cluster.call("GET", "status", undefined, 3)).header.leaderId, 3);
  await tab.go("#/overview");
  await tab.sees("Healthy", "Survives 1 failure");
  await cluster.kill(3);
  await tab.sees("Degraded", "member-down", "Survives no failure", "2 of 3 voters respond");
  await tab.seesRows("Problems", ["dev-3"]);
  await cluster.kill(1);
  await tab.sees("Unavailable", "no-quorum", "may be outdated");
  await cluster.kill(2);
  await tab.sees("This member does not respond", "dev-1 at 127.0.0.1");
  await tab.audit();
}

export async function token_that_may_only_read_sees_unknown_values_and_no_action({ start, open }) {
  const cluster = await start();
  await cluster.register("orders", "a");
  await cluster.registerFailing("secret", "a", "down");
  await cluster.put("public/a", "1");
  await cluster.call("PUT", "guards", { scope: { cluster: {} } });
  const { secret, token } = await cluster.enforce(["read default/orders"], ["key-read default/public/*"]);
  const tab = await open(cluster.url());
  await tab.sees("This cluster requires a token");
  await tab.signIn("qrt_wrong");
  await tab.sees("The token was refused");
  await tab.audit();
  await tab.signIn(secret);
  await tab.sees("Failed members are missing", "Only the services that this token may read", "1 of 1 healthy");
  const pages = {
    "services/orders?instance=a": "Endpoints",
    "services/orders?tab=callers": "needs the rule operate",
    "services/secret": "may not read this service",
    graph: "needs the rule operate",
    hosts: "1 of 1",
    "keys/public%2Fa": "History",
    "keys/other": "may not read this key",
    locks: "Only the keys that",
    overrides: "Only the overrides",
    guards: "unknown",
    usage: "may not read the totals",
    members: "TLS for clients\nunknown",
    access: "needs the rule access-manage",
  };
  for (const [page, text] of Object.entries(pages)) {
    await tab.go(`#/${page}`);
    await tab.sees(text);
    assert.deepEqual(
      await tab.page.locator("main .actions button:enabled, .is-actions div button:enabled").allInnerTexts(),
      [],
      page,
    );
  }
  await tab.go("#/members");
  await tab.sees("may not read the origins of copies");
  assert.deepEqual(tab.errors, []);
  tab.expected = /status of 401/;
  await tab.click("Namespace default");
  await cluster.call("DELETE", `tokens/${token.id}`);
  await tab.sees("The token of this tab was refused");
}

export async function roles_and_tokens_are_created_changed_and_removed({ start, open }) {
  const cluster = await start();
  await cluster.enforce([]);
  const tab = await open(`${cluster.url()}/ui/#/access`);
  await tab.signIn(cluster.token);
  await tab.click("New role");
  await tab.fill({ Name: "shop", Rules: "read default/*\nkey-read default/shop/*\nmirror east default/*" });
  await tab.confirm("Save");
  await tab.sees("key-read default/shop/*", "mirror east default/*");
  await tab.click("Edit shop");
  await tab.fill({ Rules: "operate default/web" });
  await cluster.call("PUT", "roles/shop", { rules: ["read default/*", "cluster-read"] });
  await tab.click("Save");
  await tab.sees("Another writer has changed this role", "+ cluster-read");
  assert.match(JSON.stringify((await cluster.call("GET", "roles")).roles.at(-1)), /cluster-read/);
  await tab.confirm("Save");
  const role = (await cluster.call("GET", "roles")).roles.find(({ name }) => name === "shop");
  assert.deepEqual(role, { name: "shop", rules: ["operate default/web"], keyRules: null, mirrorRules: null });
  await tab.click("New token");
  await tab.click("shop", "checkbox");
  await tab.audit();
  await tab.click("Create");
  const [, id] = (await tab.page.getByLabel("Secret").inputValue()).split("_");
  await tab.confirm("Done");
  await tab.click(`Revoke ${id}`);
  await tab.confirm("Revoke");
  await tab.click("Delete shop");
  await tab.confirm("Delete");
  await tab.seesRows("Roles", ["admin", "limited"]);
  await tab.sees("not since");
  const own = cluster.token.split("_")[1];
  tab.expected = /status of 412/;
  await tab.click(`Revoke ${own}`);
  await tab.click("Revoke");
  await tab.sees("the last way to administer the cluster", "Lock the administrators out");
  await tab.click("Cancel");
  await tab.click("Sign out");
  await tab.sees("This cluster requires a token");
}
