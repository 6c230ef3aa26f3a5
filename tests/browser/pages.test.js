// Every page: empty, and with texts that a page could mistake for markup.

import assert from "node:assert/strict";

const MARKUP = "<img src=x onerror=alert(1)>'\"&amp;\u202e";
const SHOWN = "<img src=x onerror=alert(1)>'\"&amp;\\u{202e}";

export async function every_empty_page_is_accessible({ start, open }) {
  const tab = await open((await start()).url());
  for (const page of [
    "overview",
    "timeline",
    "services",
    "services/none",
    "graph",
    "hosts",
    "keys",
    "locks",
    "overrides",
    "guards",
    "usage",
    "members",
    "access",
    "search",
    "login",
    "%",
  ]) {
    await tab.go(`#/${page}`);
    await tab.audit();
  }
}

export async function every_page_shows_markup_and_control_characters_as_text_and_is_accessible({ start, open }) {
  const cluster = await start();
  const [service, key] = ["s".repeat(63), `../${MARKUP}\u0007?#%+/a`];
  const metadata = { markup: MARKUP, long: "x".repeat(7000) };
  await cluster.registerFailing(service, "i".repeat(128), MARKUP, { metadata, owner: MARKUP });
  await cluster.register(service, "..", { address: "fd00::1" });
  await cluster.call("PUT", "overrides", { target: { service, disable: { id: ".." } }, reason: MARKUP });
  await cluster.call("PUT", "guards", { scope: { service: { service } } });
  await cluster.put(key, "old");
  const { revision } = await cluster.put(key, `${MARKUP}\u001b[31m\u0000`, { comment: MARKUP });
  await cluster.lock(MARKUP, MARKUP);
  cluster.token = (await cluster.call("POST", "tokens", { roles: ["admin"], description: MARKUP })).secret;
  await cluster.resolve(service);
  const tab = await open(cluster.url());
  const pages = {
    overview: SHOWN,
    timeline: `${SHOWN}\\u{7}?#%+/a`,
    services: service,
    [`services/${service}?instance=${"i".repeat(128)}`]: `markup=${SHOWN}`,
    [`services/${service}?tab=timeline`]: SHOWN,
    [`services/${service}?tab=callers`]: "observation",
    graph: "observation",
    hosts: "fd00::1",
    "hosts/10.0.0.1": SHOWN,
    [`search?q=${encodeURIComponent(MARKUP)}`]: "1 instance in",
    keys: `${SHOWN}\\u{7}?#%+/`,
    [`keys/${encodeURIComponent(key)}?version=${revision}`]: `+ ${SHOWN}\\u{1b}[31m\\u{0}`,
    locks: SHOWN,
    overrides: SHOWN,
    guards: service,
    usage: SHOWN,
    access: SHOWN,
  };
  for (const [page, text] of Object.entries(pages)) {
    await tab.go(`#/${page}`);
    await tab.sees(text);
    assert.equal(await tab.page.locator("main img").count(), 0, page);
    assert.doesNotMatch(await tab.page.locator("body").innerText(), /(?![\n\t])[\p{Cc}\p{Cf}]/u, page);
    await tab.audit();
  }
}
