// The measurements of deploy/bench/web.

import { setTimeout as pause } from "node:timers/promises";
import { launch, Tab } from "../../tests/browser/support/browser.js";
import { Cluster } from "../../tests/browser/support/cluster.js";

const [SERVICES, INSTANCES, HOSTS, BATCH] = [2000, 50_000, 5000, 1000];
const LOADS = 5;
const SEARCHES = [
  "s",
  "service-1",
  "service-1234",
  "10.0.7.",
  "zone-b blue",
  "team=team-7",
  "i-49999",
  "nothing",
  "1.3",
];

/** The processor time of the member is measured for this long, with and without a tab. */
const WINDOW_MS = 40_000;

function instance(index) {
  const host = (index * 7) % (HOSTS - 1);
  return {
    service: `service-${index % SERVICES}`,
    id: `i-${index}`,
    endpoints: [{ address: `10.0.${host >> 7}.${(host % 128) + 1}`, port: 8080 }],
    version: `1.${index % 5}.0`,
    zone: `zone-${"abc"[host % 3]}`,
    tags: [index % 2 ? "blue" : "green"],
    metadata: { team: `team-${index % 40}` },
  };
}

async function fill(cluster) {
  for (let first = 0; first < INSTANCES; first += BATCH) {
    await cluster.call("POST", "batch", {
      items: Array.from({ length: BATCH }, (_, offset) => ({ register: instance(first + offset) })),
    });
  }
  for (let index = 0; index < 100; index += 1)
    await cluster.call("POST", `services/service-${index}/instances/i-${index}/drain`);
  const { instances } = await cluster.call("GET", "status");
  if (instances !== INSTANCES) throw new Error(`the cluster has ${instances} instances`);
}

/** The member's share of a processor, in percent. One instance changes each second, so that the page has to read again. */
async function processorShare(cluster) {
  const used = async () => (await cluster.call("GET", "status")).process.processorMs;
  const [before, started] = [await used(), performance.now()];
  for (let change = 0; performance.now() - started < WINDOW_MS; change += 1) {
    await cluster.call("PATCH", "services/service-0/instances/i-0", { weight: change + 1 });
    await pause(1000);
  }
  return (100 * ((await used()) - before)) / (performance.now() - started);
}

/** Runs in the page: the time from an input to the frame after its result. */
async function timeSearch(text) {
  const started = performance.now();
  const input = Object.assign(document.getElementById("search"), { value: text });
  input.dispatchEvent(new Event("input"));
  do {
    await new Promise(requestAnimationFrame);
  } while (!document.querySelector(".summary").textContent.includes(`“${text}”`));
  await new Promise((resolve) => setTimeout(resolve));
  return performance.now() - started;
}

function report(name, times) {
  times.sort((one, other) => one - other);
  console.log(
    `${name}: median ${times[times.length >> 1].toFixed(0)} ms, longest ${times.at(-1).toFixed(0)} ms of ${times.length}`,
  );
}

async function measure(cluster, browser) {
  await fill(cluster);
  const loads = [];
  for (let load = 0; load < LOADS; load += 1) {
    const { page } = await Tab.open(await browser.newContext(), cluster.url());
    loads.push(
      await (
        await page.waitForFunction(() => document.querySelector("tbody .health") && performance.now())
      ).jsonValue(),
    );
    await page.context().close();
  }
  report("start page, with an empty cache", loads);

  const idle = await processorShare(cluster);
  const tab = await Tab.open(await browser.newContext(), `${cluster.url()}/ui/#/search`);
  await tab.sees("50,000 instances");
  console.log(
    `first search, which loads the catalog: ${(await tab.page.evaluate(() => performance.now())).toFixed(0)} ms`,
  );
  const searches = [];
  for (const text of [...SEARCHES, ...SEARCHES, ...SEARCHES]) searches.push(await tab.page.evaluate(timeSearch, text));
  report("search", searches);

  await tab.go("#/overview");
  const open = await processorShare(cluster);
  console.log(
    `member: ${idle.toFixed(2)} % of a processor without a tab, ${open.toFixed(2)} % with the start page open`,
  );
  console.log(`cost of a tab: ${(open - idle).toFixed(2)} % of a processor`);
}

const [cluster, browser] = [await Cluster.start(), await launch()];
try {
  await measure(cluster, browser);
} finally {
  await browser.close();
  await cluster.stop();
}
