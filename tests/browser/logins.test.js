// Logins at a real OpenID Connect provider, in the web interface and on the command line.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { eventually } from "./support/cluster.js";
import { startProvider } from "./support/provider.js";

/** A closed cluster with the instance web/a, whose provider has the group sre. */
async function prepare(start, options) {
  const cluster = await start();
  await cluster.register("web", "a");
  await cluster.enforce(["operate default/*"]);
  const provider = await startProvider(cluster, options);
  mkdirSync(`${cluster.directory()}/access`);
  writeFileSync(
    `${cluster.directory()}/access/company.toml`,
    `source = "platform"
     [issuers.company]
     url = "${provider.url}"
     audience = "quorate"
     people = true
     ca = """${provider.ca}"""
     bindings = [{ when = { groups = "sre" }, roles = ["limited"] }]`,
  );
  await succeeds(cluster.command(["apply", "access"], { QUORATE_TOKEN: cluster.token }));
  return { cluster, provider };
}

async function succeeds(command) {
  const [code] = await command.closed;
  assert.equal(code, 0, command.output);
  return command.output;
}

async function logInAtProvider(tab, name) {
  await tab.page.getByPlaceholder("Enter any login").fill(name);
  await tab.page.getByPlaceholder("and password").fill("any");
  await tab.page.getByRole("button", { name: "Sign-in" }).click();
  await tab.page.getByRole("button", { name: "Continue" }).click();
}

async function assertDrainedBy(cluster, name) {
  await eventually(async () => assert.deepEqual(await cluster.resolve("web"), []));
  const { events } = await cluster.call("GET", "events?service=web");
  assert.ok(
    events.some(({ author }) => author?.name === name),
    JSON.stringify(events),
  );
}

const urlIn = (command) => eventually(() => /https:\/\/\S+/.exec(command.output)[0]);

export async function person_logs_in_with_the_button_drains_and_is_blocked({ start, open }) {
  const { cluster } = await prepare(start);
  const tab = await open(`${cluster.url()}/ui/#/services/web`);
  tab.expected = /status of 40[14]/;
  await tab.sees("Sign in with company");
  await tab.audit();
  await tab.click("Sign in with company");
  await logInAtProvider(tab, "alice");
  await tab.sees("alice@example.com");
  await tab.click("Drain a");
  await tab.confirm("Drain");
  await assertDrainedBy(cluster, "alice@example.com (company)");
  await cluster.call("PUT", "issuers/company/blocks", { subject: "alice@example.com", blocked: true });
  await tab.sees("Sign in with company");

  await tab.page.goto(`${cluster.url()}/ui/provider.html?code=of-another-site&state=guessed`);
  await tab.sees("has not begun this login");
}

export async function person_logs_in_on_the_command_line_and_stays_logged_in({ start, open }) {
  const { cluster } = await prepare(start, { idTokenSeconds: 5 });
  const login = cluster.command(["login"], { BROWSER: "true" });
  const tab = await open(await urlIn(login));
  tab.expected = /status of 404|ERR_CONNECTION/;
  await logInAtProvider(tab, "alice");
  assert.match(await succeeds(login), /alice@example.com \(company\).*roles: +limited/s);
  await pause(5_000);
  await succeeds(cluster.command(["drain", "web", "--id=a"]));
  await assertDrainedBy(cluster, "alice@example.com (company)");

  await cluster.call("PUT", "issuers/company/blocks", { subject: "alice@example.com", blocked: true });
  await assert.rejects(succeeds(cluster.command(["enable", "web", "--id=a"])), /is blocked/);
  await succeeds(cluster.command(["logout"]));
  await assert.rejects(succeeds(cluster.command(["whoami"])), /has no token/);
}

export async function device_login_without_a_group_shows_the_reason({ start, open }) {
  const { cluster } = await prepare(start);
  const login = cluster.command(["login", "--device"]);
  const tab = await open(await urlIn(login));
  tab.expected = /status of 404/;
  await tab.page.getByRole("button", { name: "Continue" }).click();
  await logInAtProvider(tab, "guest");
  await assert.rejects(succeeds(login), /groups = \[\].*no binding/s);
}

export async function flood_of_unknown_keys_reaches_neither_the_provider_nor_the_log({ start }) {
  const { cluster, provider } = await prepare(start);
  const revision = async () => (await cluster.call("GET", "services")).header.revision;
  const part = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const claims = part({ iss: provider.url, aud: "quorate", exp: 2 ** 32 });
  const before = { fetches: provider.fetches(), revision: await revision() };
  for (let round = 0; round < 10; round += 1) {
    const requests = Array.from({ length: 20 }, async (_, index) => {
      const authorization = `Bearer ${part({ alg: "RS256", kid: `${round}-${index}` })}.${claims}.AAAA`;
      const response = await fetch(`${cluster.url()}/v1/services`, { headers: { authorization } });
      assert.equal(response.status, 401, await response.text());
    });
    await Promise.all(requests);
  }
  assert.deepEqual([provider.fetches(), await revision()], [before.fetches + 1, before.revision]);
}
