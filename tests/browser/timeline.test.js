// The timeline, the latest changes, and the chart of a service.

import assert from "node:assert/strict";
import { eventually } from "./support/cluster.js";

/**
 * @typedef {import("./support/browser.js").Tab} Tab
 * @typedef {import("./support/cluster.js").Cluster} Cluster
 * @typedef {{ start: (options?: object) => Promise<Cluster>, open: (address: string) => Promise<Tab> }} Fixture
 */

/** The first line of each cell, or the caller below the id of a token. @param {Tab} tab @returns {Promise<string[][]>} */
async function rowsOf(tab, label = "Events") {
  const rows = tab.page.locator(`table[aria-label^="${label}"]`).first().locator("> tbody > tr:not(.details)");
  const firstLine = (/** @type {string} */ cell) => cell.replace(/^[0-9a-f]{12}\n+/, "").split("\n")[0];
  return (await rows.allInnerTexts()).map((row) => row.split("\t").map((cell) => firstLine(cell.trim())));
}

/** @param {Tab} tab @param {string[]} expected */
const seesSubjects = (tab, expected) =>
  eventually(async () =>
    assert.deepEqual(
      (await rowsOf(tab)).map((cells) => cells[2]),
      expected,
    ),
  );

/** @param {Tab} tab @param {Record<string, string>} values */
async function filter(tab, values) {
  await tab.fill(values);
  await tab.page.keyboard.press("Tab");
}

/** Sends the following requests with a new token of this name. @param {Cluster} cluster @param {string} description */
async function actAs(cluster, description) {
  cluster.token = (await cluster.call("POST", "tokens", { roles: ["admin"], description })).secret;
}

/** Waits until all members are ready, and have these voters. @param {Cluster} cluster @param {string[]} names */
const hasVoters = (cluster, names) =>
  eventually(async () => {
    for (const member of [1, 2, 3]) {
      const { ready, members } = await cluster.call("GET", "status", undefined, member);
      assert.deepEqual([ready, members.map(({ name, voter }) => voter && name).sort()], [true, names]);
    }
  });

/** A bad version, a changed key, a lost zone and a forced drain. @param {Cluster} cluster */
async function causeIncident(cluster) {
  await actAs(cluster, "deployer");
  await cluster.put("web/pool", "secret-10");
  await cluster.register("web", "old", { version: "1.0.0", zone: "a" });
  await cluster.registerFailing("web", "new", "out of memory", { version: "2.0.0", zone: "a" });
  await cluster.put("web/pool", "secret-99", { comment: "larger pool" });
  await cluster.register("web", "far", { version: "1.0.0", zone: "b", ttlMs: 2000, incarnation: 1 });
  await eventually(async () => assert.deepEqual(await cluster.resolve("web"), ["old"]));
  await actAs(cluster, "on-call");
  await cluster.call("PUT", "overrides", { target: { zoneOut: { zone: "b" } }, reason: "power failure" });
  await cluster.call("PATCH", "services/web/settings", { minAvailable: 1 });
  await cluster.call("POST", "services/web/instances/old/drain", { force: true });
}

const STORY = [
  /deployment started; web; version 2\.0\.0 .*; deployer$/,
  /web\/new; .*out of memory/,
  /key changed; web\/pool; .*larger pool; deployer$/,
  /instance left; web\/far; its lease \d+ was not renewed in time.*; –$/,
  /override added; .*zone b.*power failure; on-call$/,
  /instance left; web\/old; .*\(forced\).*; on-call$/,
  /leader elected/,
  /member added; .*node-4/,
  /member removed; .*node-3/,
];

/** @param {Fixture} fixture */
export async function timeline_of_an_incident_is_the_same_on_each_member_after_crashes_and_a_replacement({
  start,
  open,
}) {
  const cluster = await start({ nodes: 0 });
  const peers = `--peers=${[1, 2, 3].map((member) => cluster.peer(member))}`;
  const kills = [1, 2, 3].map((member) => cluster.serve(member, `node-${member}`, [peers]));
  await hasVoters(cluster, ["node-1", "node-2", "node-3"]);
  await causeIncident(cluster);
  await Promise.all(kills.map((kill) => kill()));
  for (const member of [1, 2]) cluster.serve(member, `node-${member}`, [peers]);
  await eventually(() => cluster.put("restarted", ""));
  cluster.serve(3, "node-4", [`--join=${cluster.peer(1)}`, "--replace=node-3"]);
  await hasVoters(cluster, ["node-1", "node-2", "node-4"]);

  const tabs = [];
  for (const member of [1, 2, 3]) {
    await eventually(async () => {
      const { gaps, events } = await cluster.call("GET", "events?kinds=deployment", undefined, member);
      assert.deepEqual([gaps, events.length], [[], 2]);
    });
    tabs.push(await open(`${cluster.url(member)}/ui/#/timeline`));
  }
  await eventually(async () => {
    const stories = [];
    for (const tab of tabs) {
      const lines = (await rowsOf(tab)).reverse().map((cells) => cells.join("; "));
      assert.doesNotMatch(lines.join("\n"), /secret-|; gap;/);
      let position = -1;
      for (const step of STORY) {
        position = lines.findIndex((line, index) => index > position && step.test(line));
        assert.ok(position >= 0, `no ${step} in its place:\n${lines.join("\n")}`);
      }
      stories.push(lines.slice(lines.findIndex((line) => line.includes("deployer"))));
    }
    assert.deepEqual(stories, [stories[0], stories[0], stories[0]]);
  });
  await tabs[2].audit();
  await tabs[2].go("#/services/web?tab=timeline&values=1");
  await tabs[2].sees("1.0.0: 2", "(forced)");
  assert.equal((await rowsOf(tabs[2], "Values"))[0][1], "0");
}

/** @param {Fixture} fixture */
export async function timeline_follows_changes_and_keeps_its_filters_in_the_address({ start, open }) {
  const cluster = await start();
  const tab = await open(cluster.url());
  await tab.sees("Nothing is registered yet");
  await cluster.register("web", "a");
  await cluster.register("web", "b", { address: "10.0.0.2" });
  await cluster.register("api", "c", { namespace: "staging" });
  await tab.sees("Latest changes", "api/c", "in staging");
  await tab.click("Open the timeline", "link");
  await tab.sees("The timeline begins at");
  await filter(tab, { Kind: "instance", Since: "10m", Address: "10.0.0.1" });
  await seesSubjects(tab, ["api/c", "web/a"]);
  await tab.click("All namespaces", "checkbox");
  await tab.page.reload();
  await seesSubjects(tab, ["web/a"]);
  await cluster.register("web", "d");
  await seesSubjects(tab, ["web/d", "web/a"]);
  await tab.click("Pause");
  assert.match(await tab.page.getByLabel("Since").inputValue(), /^\d{4}-/, "an age would pass the end");
  await cluster.register("web", "e");
  await tab.page.reload();
  await seesSubjects(tab, ["web/d", "web/a"]);
  await tab.click("Follow");
  await seesSubjects(tab, ["web/e", "web/d", "web/a"]);
  tab.expected = /status of 400/;
  await filter(tab, { Since: "2026-02-30" });
  assert.match(await tab.page.getByRole("alert").innerText(), /since/);
  await tab.click("Clear filters");
  await tab.sees("web/b");
}

/** @param {Fixture} fixture */
export async function timeline_reads_times_in_the_zone_of_the_browser({ start, open }) {
  const tab = await open(`${(await start()).url()}/ui/#/timeline`);
  const session = await tab.page.context().newCDPSession(tab.page);
  await session.send("Emulation.setTimezoneOverride", { timezoneId: "Asia/Tokyo" });
  await tab.page.clock.setFixedTime("2025-02-01T10:00:00+09:00");
  await tab.page.reload();
  await tab.sees("Times are in Asia/Tokyo");
  for (const [text, utc, shown] of [
    ["3:12", "2025-01-31T18:12", "2025-02-01 03:12"],
    ["23:00", "2025-01-31T14:00", "2025-01-31 23:00"],
    ["yesterday 03:12", "2025-01-30T18:12", "2025-01-31 03:12"],
    ["2025-01-05", "2025-01-04T15:00", "2025-01-05 00:00"],
  ]) {
    await filter(tab, { Since: text });
    assert.equal(decodeURIComponent(await tab.page.evaluate(() => location.hash)), `#/timeline?since=${utc}Z`);
    assert.equal(await tab.page.getByLabel("Since").inputValue(), shown);
  }
}

/** @param {Fixture} fixture */
export async function until_includes_the_day_minute_or_second_that_it_names({ start, open }) {
  const cluster = await start();
  await cluster.register("web", "a");
  const [{ atMs }] = (await cluster.call("GET", "events?kinds=instance")).events;
  const local = new Date(atMs).toLocaleString("sv");
  const tab = await open(`${cluster.url()}/ui/#/timeline?kind=instance`);
  for (const text of [local.slice(0, 10), local.slice(0, 16), local]) {
    await filter(tab, { Until: "2020-01-01" });
    await seesSubjects(tab, []);
    await filter(tab, { Until: text });
    await seesSubjects(tab, ["web/a"]);
  }
}

/** @param {Fixture} fixture */
export async function timeline_expands_a_large_revision_and_has_older_pages({ start, open }) {
  const cluster = await start();
  const ids = Array.from({ length: 60 }, (_, index) => `i${index + 10}`);
  for (const id of ids) await cluster.register("web", id, { zone: "a" });
  await cluster.call("PUT", "overrides", { target: { service: "web", zoneOut: { zone: "a" } }, reason: "flood" });
  const names = ids.map((id) => `web/${id}`);
  const tab = await open(`${cluster.url()}/ui/#/timeline?kind=instance`);
  await seesSubjects(tab, ["web", ...names.slice(11).reverse()]);
  await tab.sees("60 instances left", "flood");
  await tab.page.locator(".disclosure").first().press("Enter");
  for (const first of [0, 25, 50]) {
    if (first) await tab.click("Next");
    await eventually(async () => {
      const subjects = (await rowsOf(tab, "Events of revision")).map((cells) => cells[1]);
      assert.deepEqual(subjects, names.slice(first, first + 25));
    });
  }
  await tab.audit();
  await tab.click("Older", "link");
  await seesSubjects(tab, names.slice(0, 11).reverse());
  await tab.page.locator(".disclosure").first().click();
  await tab.sees("Before\nnot in responses", "After\n10.0.0.1 port 80, zone a");
  await filter(tab, { Words: "i12 flood" });
  await seesSubjects(tab, ["web/i12"]);
}

/** @param {Fixture} fixture */
export async function timeline_hides_authors_and_other_services_from_a_reader({ start, open }) {
  const cluster = await start();
  await actAs(cluster, "deployer");
  for (const service of ["orders", "secret"]) await cluster.register(service, "a");
  const { secret } = await cluster.enforce(["read default/orders"]);
  const tab = await open(`${cluster.url()}/ui/#/timeline?all=1`);
  await tab.signIn(secret);
  await seesSubjects(tab, ["orders/a"]);
  assert.equal((await rowsOf(tab))[0][4], "unknown");
  await tab.sees("Only the events that this token may read", "Authors need the rule operate");
}

/** The responses are fixed, because members fill their gaps. @param {Fixture} fixture */
export async function timeline_and_chart_show_a_gap_and_a_brief_drop({ start, open }) {
  const tab = await open(`${(await start()).url()}/ui/#/members`);
  const atMs = new Date("2025-02-01T03:12:00").getTime();
  const gaps = [{ firstRevision: 7, lastRevision: 9, sinceMs: atMs - 60_000, untilMs: atMs }];
  const points = [
    { atMs, counts: [0, 4], lowest: 4 },
    { atMs: atMs + 1000, counts: [0, 4], lowest: 1 },
    { atMs: atMs + 2000, counts: [2, 1], lowest: 3 },
    { atMs: atMs + 3000, counts: [2, 1], lowest: 3 },
  ];
  const timeline = { events: [], gaps, sinceMs: atMs - 120_000, dropped: true, nextPageToken: "" };
  await tab.page.route(/\/v1\/events/, (route) => route.fulfill({ json: timeline }));
  await tab.page.route(/\/_\/chart/, (route) =>
    route.fulfill({ json: { versions: ["2.0", "1.0"], points, truncated: true } }),
  );
  await tab.go("#/services/web?tab=timeline");
  await tab.sees(
    "lacks the events of revisions 7 to 9",
    "begins at 2025-02-01 03:10:00",
    "Unknown before 2025-02-01 03:12:00",
  );
  await tab.page.getByRole("img", { name: /from 2025-02-01 03:12:00 .* at least 1, and 3 at the end/ }).waitFor();
  const boxes = await tab.page
    .locator(".chart rect:is(.series-1, .dip)")
    .evaluateAll((all) =>
      all.map((box) => ["x", "width", "y", "height"].map((name) => box.getAttribute(name)).join(" ")),
    );
  assert.deepEqual(boxes, ["25% 25% 0% 75%", "50% 50% 25% 50%"]);
  await tab.audit();
  await tab.click("As a table", "checkbox");
  assert.deepEqual(
    (await rowsOf(tab, "Values")).map((cells) => cells[1]),
    ["3", "4, after a drop to 1", "4"],
  );
  points.length = 0;
  await tab.fill({ Period: "Last 7 days" });
  await tab.sees("The timeline does not cover this period");
}
