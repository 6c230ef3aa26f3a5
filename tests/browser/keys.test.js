// Keys and locks.

import assert from "node:assert/strict";

export async function key_is_created_edited_deleted_and_rolled_back({ start, open }) {
  const cluster = await start();
  const tab = await open(`${cluster.url()}/ui/#/keys`);
  await tab.click("New key");
  await tab.fill({ Key: "app/config", Value: "a\nb\nc" });
  await tab.click("Review");
  await tab.confirm("Save");
  const { revision } = (await cluster.call("GET", "keys/app/config")).entry;
  await tab.click("Edit");
  await tab.fill({ Value: "a\nc\nd" });
  await tab.audit();
  await tab.click("Review");
  await tab.sees("  a\n- b\n  c\n+ d");
  await tab.audit();
  assert.equal(await cluster.value("app/config"), "a\nb\nc");
  await tab.fill({ Comment: "second" });
  await tab.confirm("Save");
  await tab.sees("second");
  await tab.click("Delete");
  await tab.confirm("Delete");
  await tab.sees("This key is deleted");
  await tab.click(`Roll back to revision ${revision}`);
  await tab.confirm("Roll back");
  assert.equal(await cluster.value("app/config"), "a\nb\nc");
  await tab.click("All keys", "link");
  await tab.sees("app/", "config");
}

export async function key_without_a_history_is_deleted_only_after_a_second_confirmation({ start, open }) {
  const cluster = await start();
  await cluster.put("vault/keyring", "secret");
  const tab = await open(`${cluster.url()}/ui/#/keys/vault/keyring`);
  tab.expected = /status of 4/;
  await tab.click("Delete");
  await tab.click("Delete");
  await tab.sees("no rollback could undo this change");
  assert.equal(await cluster.value("vault/keyring"), "secret");
  await tab.confirm("Delete permanently");
  assert.deepEqual((await cluster.call("GET", "keys?prefix=vault/")).entries, []);
}

export async function editor_does_not_overwrite_the_version_of_another_tab({ start, open }) {
  const cluster = await start();
  await cluster.put("pool", "10");
  const tabs = [await open(`${cluster.url()}/ui/#/keys/pool`), await open(`${cluster.url()}/ui/#/keys/pool`)];
  for (const [index, tab] of tabs.entries()) {
    await tab.click("Edit");
    await tab.fill({ Value: `2${index}` });
    await tab.click("Review");
  }
  await tabs[0].confirm("Save");
  tabs[1].expected = /status of 4/;
  await tabs[1].click("Save");
  await tabs[1].sees("Nothing was written");
  assert.equal(await cluster.value("pool"), "20");
  await tabs[1].click("Show the newer version");
  await tabs[1].sees("- 10\n+ 20");
  await tabs[1].click("Review");
  await tabs[1].sees("- 20\n+ 21");
  await tabs[1].confirm("Save");
  assert.equal(await cluster.value("pool"), "21");
}

export async function editor_keeps_line_ends_binary_values_and_flags({ start, open }) {
  const cluster = await start();
  const tab = await open(cluster.url());
  for (const [index, value] of ["a\r\nb\r\n", "a\rb\n", "\ufeff\nü", Buffer.from([0, 255, 128])].entries()) {
    await cluster.put(`k${index}`, value, { flags: "18446744073709551615" });
    const before = (await cluster.call("GET", `keys/k${index}`)).entry;
    await tab.go(`#/keys/k${index}`);
    await tab.click("Edit");
    await tab.click("Review");
    await tab.confirm("Save");
    assert.deepEqual((await cluster.call("GET", `keys/k${index}`)).entry, before);
  }
}

export async function lock_is_broken_only_while_it_has_the_holder_that_was_shown({ start, open }) {
  const cluster = await start();
  await cluster.lock("leader", "first");
  const tab = await open(`${cluster.url()}/ui/#/locks`);
  tab.expected = /status of 4/;
  await tab.click("Break leader");
  const { leaseId, token } = (await cluster.call("GET", "locks/leader")).entry.holder;
  await cluster.call("DELETE", "locks/leader", { leaseId, token });
  await cluster.lock("leader", "second");
  await tab.click("Break");
  await tab.sees("Nothing was written");
  await tab.confirm("Cancel");
  await tab.sees("second");
  await tab.click("Break leader");
  await tab.confirm("Break");
  await tab.sees("No lock is held");
}
