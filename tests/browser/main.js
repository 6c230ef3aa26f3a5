// Runs the functions that the test modules export, each with a cluster and a browser profile of its own.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { launch, Tab } from "./support/browser.js";
import { Cluster } from "./support/cluster.js";

const words = process.argv.slice(2);
const files = readdirSync(new URL(".", import.meta.url)).filter((name) => name.endsWith(".test.js"));
const modules = await Promise.all(files.map((name) => import(`./${name}`)));
const tests = modules
  .flatMap(Object.entries)
  .filter(([name]) => words.length === 0 || words.some((word) => name.includes(word)));
const browser = await launch();

async function run(test) {
  const context = await browser.newContext({ viewport: { width: 1400, height: 900 }, ignoreHTTPSErrors: true });
  const [clusters, tabs] = [[], []];
  const keep = (list, item) => list.push(item) && item;
  try {
    await test({
      start: async (options) => keep(clusters, await Cluster.start(options)),
      open: async (address) => keep(tabs, await Tab.open(context, address)),
    });
    assert.deepEqual(
      tabs.flatMap(({ errors, expected }) => errors.filter((error) => !expected.test(error))),
      [],
      "errors in the console",
    );
  } catch (error) {
    for (const tab of tabs) console.log(`console of ${tab.page.url()}:`, tab.errors);
    throw error;
  } finally {
    await context.close();
    for (const cluster of clusters) await cluster.stop();
  }
}

let failed = 0;
for (const [name, test] of tests) {
  const started = Date.now();
  const error = await run(test).catch((thrown) => thrown);
  failed += error ? 1 : 0;
  console.log(
    `test ${name} ... ${error ? `FAILED\n${error.stack}` : "ok"} (${Math.round((Date.now() - started) / 1000)} s)`,
  );
}
await browser.close();
const isGreen = failed === 0 && tests.length > 0;
// In the format of cargo, which .ci/long reads.
console.log(`test result: ${isGreen ? "ok" : "FAILED"}. ${tests.length - failed} passed; ${failed} failed; 0 ignored;`);
process.exitCode = isGreen ? 0 : 1;
