// Dialogs that name the place and the effect of a change before it runs.

import { namespace, problemOf } from "../api.js";
import { readAgain } from "../data/resources.js";
import { actions, button, callout } from "./components.js";
import { h, render } from "./dom.js";

const NOTICE_MS = 6000;

/**
 * @typedef {Record<string, string>} Values
 * @typedef {object} Question
 * @property {string} title
 * @property {string | ((values: Values) => string | undefined)} [scope] Where the change applies; by default the namespace of the tab.
 * @property {(values: Values) => Child} content Its effect, and the fields.
 * @property {string} confirm The label of the button.
 * @property {boolean} [isDangerous]
 * @property {boolean} [isWide]
 * @property {boolean} [isFinal] There is nothing to cancel.
 * @property {(values: Values, data: FormData) => Promise<unknown>} submit The dialog stays open if it returns false.
 * @property {string} [done] The notice after the change.
 * @property {(problem: Problem, values: Values) => { label: string, run: () => Promise<unknown> } | false} [remedy]
 *   A further step that a refusal offers.
 */

let dialogs = 0;
let noticeTimer = 0;

/** @param {string} text */
function announce(text) {
  const notice = /** @type {HTMLElement} */ (document.getElementById("notice"));
  render(notice, callout("good", text));
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => render(notice, []), NOTICE_MS);
}

/** Shows a question, and returns whether its change was made. @param {Question} question @returns {Promise<boolean>} */
export function ask(question) {
  dialogs += 1;
  const id = `dialog-${dialogs}`;
  const dialog = Object.assign(document.createElement("dialog"), { className: question.isWide ? "wide" : "" });
  dialog.setAttribute("aria-labelledby", id);
  const data = () => new FormData(dialog.querySelector("form") ?? undefined);
  const values = () => /** @type {Values} */ (Object.fromEntries(data()));
  /** @type {Problem | null} */
  let problem = null;
  let isBusy = false;

  const run = async (/** @type {() => Promise<unknown>} */ step) => {
    if (isBusy) return;
    [isBusy, problem] = [true, null];
    draw();
    try {
      if ((await step()) !== false) dialog.close("done");
    } catch (error) {
      problem = problemOf(error);
    }
    isBusy = false;
    readAgain();
    draw();
    if (problem) /** @type {HTMLElement | null} */ (dialog.querySelector("[role=alert]"))?.focus();
  };
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    run(() => question.submit(values(), data()));
  };
  // A refusal and its remedy apply only to the values that were sent.
  const oninput = () => {
    problem = null;
    draw();
  };
  const draw = () => {
    const scope = typeof question.scope === "function" ? question.scope(values()) : question.scope;
    const remedy = problem && question.remedy?.(problem, values());
    const refusal =
      problem && callout("bad", problem.reason && h("code", {}, problem.reason), h("p", {}, problem.message));
    const confirm = h(
      "button",
      { type: "submit", class: question.isDangerous ? "danger" : "primary", "aria-disabled": isBusy && "true" },
      question.confirm,
    );
    const parts = [
      h("h2", { id }, question.title),
      h("p", { class: "scope" }, scope ?? ["In the namespace ", h("strong", {}, namespace())]),
      h("div", { class: "fields" }, question.content(values())),
      h("div", { role: "alert", tabindex: "-1" }, refusal),
      actions(
        remedy && button(remedy.label, () => run(remedy.run), { kind: "danger" }),
        !question.isFinal && button("Cancel", () => dialog.close()),
        confirm,
      ),
    ];
    render(dialog, h("form", { onsubmit, oninput }, parts));
  };

  draw();
  return show(dialog, question.done);
}

/** @param {HTMLDialogElement} dialog @param {string} [done] @returns {Promise<boolean>} */
function show(dialog, done) {
  // One press of Escape must not discard an edited text.
  dialog.addEventListener("input", ({ target }) => {
    if (target instanceof HTMLTextAreaElement) dialog.oncancel = (event) => event.preventDefault();
  });

  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      if (dialog.returnValue && done) announce(done);
      resolve(dialog.returnValue !== "");
    });
  });
}

/** A labelled field. @param {string} label @param {Attributes} attributes */
export function field(label, attributes, tag = "input") {
  return h("label", { key: label }, label, h(tag, { autocomplete: "off", spellcheck: "false", ...attributes }));
}

/** A labelled list of options. @param {string} label @param {string} name @param {[value: string, text: string][]} options */
export function choice(label, name, options) {
  return h(
    "label",
    { key: label },
    label,
    h(
      "select",
      { name },
      options.map(([value, text]) => h("option", { value }, text)),
    ),
  );
}
