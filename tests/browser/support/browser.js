// Chromium, and a tab that is used as a person would.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { eventually, PATIENCE_MS } from "./cluster.js";

/** More keys than any page needs to reach an element. */
const TABS_MAX = 100;

export function launch() {
  const executablePath = process.env.PATH.split(":")
    .map((directory) => `${directory}/chromium`)
    .find(existsSync);
  assert.ok(executablePath, "chromium is not in the PATH");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
}

export class Tab {
  /** The errors of the console, and uncaught exceptions. */
  errors = [];
  /** Matches the errors that the test provokes: browsers log every refused request. */
  expected = /^$/;

  static async open(context, address) {
    const tab = Object.assign(new Tab(), { page: await context.newPage() });
    tab.page.setDefaultTimeout(PATIENCE_MS);
    tab.page.on(
      "console",
      (message) => message.type() === "error" && tab.errors.push(`${message.text()} ${message.location().url}`),
    );
    tab.page.on("pageerror", (error) => tab.errors.push(error.stack));
    await tab.page.goto(address);
    return tab;
  }

  /** Opens a page, and waits until it has loaded. */
  async go(hash) {
    await this.page.evaluate((next) => {
      if (location.hash === next) return;
      location.hash = next;
      return new Promise((resolve) => addEventListener("hashchange", () => resolve(), { once: true }));
    }, hash);
    await this.page.waitForFunction(() => document.querySelector("h1") && !document.querySelector("[aria-busy]"));
  }

  /** The topmost dialog, or else the page. */
  async #front() {
    const dialogs = this.page.locator("dialog[open]");
    return (await dialogs.count()) ? dialogs.last() : this.page.locator("body");
  }

  /** Waits until the front shows all these texts. */
  sees(...texts) {
    return eventually(async () => {
      const shown = await (await this.#front()).innerText({ timeout: 1000 });
      for (const text of texts) assert.ok(shown.includes(text), `no ${JSON.stringify(text)} in:\n${shown}`);
    });
  }

  /** Waits until the rows of a table begin with these texts. */
  seesRows(label, expected) {
    const cells = this.page.locator(`table[aria-label="${label}"] tbody tr:not(.details) td:first-child`);
    return eventually(async () =>
      assert.deepEqual(
        (await cells.allInnerTexts()).map((text) => text.split("\n")[0]),
        expected,
      ),
    );
  }

  async click(name, role = "button") {
    await (await this.#front()).getByRole(role, { name, exact: true }).first().click();
  }

  /** Fills fields, by their labels. */
  async fill(values) {
    for (const [label, value] of Object.entries(values)) {
      const front = await this.#front();
      const list = front.getByRole("combobox", { name: label, exact: true }).and(front.locator("select"));
      if (await list.count()) await list.selectOption(value);
      else await front.locator(`label:text("${label}") > *, input[aria-label="${label}"]`).first().fill(value);
    }
  }

  /** Presses the button of a dialog, and waits until all dialogs have closed. */
  async confirm(name) {
    await this.click(name);
    await eventually(async () => assert.deepEqual(await this.page.locator("dialog").allInnerTexts(), []));
  }

  /** Moves the focus to the element with this name by the Tab key, and presses Enter. */
  async choose(name) {
    for (let presses = 0; presses < TABS_MAX; presses += 1) {
      await this.page.keyboard.press("Tab");
      const focused = await this.page.evaluate(
        () => document.activeElement.ariaLabel ?? document.activeElement.textContent,
      );
      if (focused === name) return await this.page.keyboard.press("Enter");
    }
    assert.fail(`the Tab key does not reach ${name}`);
  }

  async signIn(token) {
    await this.fill({ Token: token });
    await this.click("Sign in");
  }

  /** Checks what is shown with axe-core, and that it fits: light and wide, then dark and narrow. */
  async audit() {
    await this.page.evaluate(`window.axe ? 0 : eval(${JSON.stringify(axe.source)}), 0`);
    for (const [colorScheme, width] of [
      ["dark", 390],
      ["light", 1400],
    ]) {
      await this.page.emulateMedia({ colorScheme });
      await this.page.setViewportSize({ width, height: 900 });
      const { violations } = await this.page.evaluate(() =>
        window.axe.run({ resultTypes: ["violations"], preload: false }),
      );
      const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
      const where = `${this.page.url()}, ${colorScheme}, ${width} pixels`;
      assert.deepEqual(
        serious.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`),
        [],
        where,
      );
      const overflows = () =>
        [document.documentElement, ...document.querySelectorAll(".card, dialog")].some(
          (box) => box.scrollWidth > box.clientWidth,
        );
      assert.equal(await this.page.evaluate(overflows), false, `too wide: ${where}`);
    }
  }
}
