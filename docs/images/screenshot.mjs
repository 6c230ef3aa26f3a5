// The browser's part of docs/images/screenshot.

import { launch, Tab } from "../../tests/browser/support/browser.js";
import { Cluster } from "../../tests/browser/support/cluster.js";

const [cluster, browser] = [await Cluster.start({ nodes: 3, flags: ["--demo"] }), await launch()];
try {
  const tab = await Tab.open(await browser.newContext({ viewport: { width: 1200, height: 520 } }), cluster.url());
  await tab.sees("Survives 1 failure", "HTTP 503", "draining");
  await tab.page.screenshot({ path: process.argv[2] });
} finally {
  await browser.close();
  await cluster.stop();
}
