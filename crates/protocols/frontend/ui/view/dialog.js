// Dialogs that name the place and the effect of a change before it runs.

import { namespace, problemOf } from "../api.js";
import { readAgain } from "../data/resources.js";
import { actions, button, callout } from "./components.js";
import { h, render } from "./dom.js";

const NOTICE_MS = 6000;
const REMARK_MS = 20_000;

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
 * @property {(values: Values, data: FormData) => Promise<unknown>} submit
 *   The dialog stays open if it returns false. A text is added to the notice.
 * @property {string} [done] The notice after the change.
 * @property {(problem: Problem, values: Values) => { label: string, run: () => Promise<unknown> } | false} [remedy]
 *   A further step that a refusal offers.
 */

let dialogs = 0;
let noticeTimer = 0;

/** @param {string} text @param {string} remark */
function announce(text, remark) {
  const notice = /** @type {HTMLElement} */ (document.getElementById("notice"));
  render(notice, callout("good", text, remark && h("p", {}, remark)));
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => render(notice, []), remark ? REMARK_MS : NOTICE_MS);
}

/** @param {HTMLDialogElement} dialog */
const isBusy = (dialog) => dialog.hasAttribute("aria-busy");

/** A change that was sent cannot be cancelled, so its dialog stays until it has the result. @param {HTMLDialogElement} dialog */
function closeUnlessBusy(dialog) {
  if (!isBusy(dialog)) dialog.close();
}

export function closeDialogs() {
  for (const dialog of document.querySelectorAll("dialog")) closeUnlessBusy(dialog);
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
  let remark = "";

  const run = async (/** @type {() => Promise<unknown>} */ step) => {
    if (isBusy(dialog)) return;
    dialog.setAttribute("aria-busy", "true");
    problem = null;
    draw();
    try {
      const result = await step();
      if (typeof result === "string") remark = result;
      if (result !== false) dialog.close("done");
    } catch (error) {
      problem = problemOf(error);
    }
    dialog.removeAttribute("aria-busy");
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
    const busy = { "aria-disabled": isBusy(dialog) && "true" };
    const cancel = h("button", { type: "button", onclick: () => closeUnlessBusy(dialog), ...busy }, "Cancel");
    const confirm = h(
      "button",
      { type: "submit", class: question.isDangerous ? "danger" : "primary", ...busy },
      question.confirm,
    );
    const parts = [
      h("h2", { id }, question.title),
      h("p", { class: "scope" }, scope ?? ["In the namespace ", h("strong", {}, namespace())]),
      h("div", { class: "fields" }, question.content(values())),
      h("div", { role: "alert", tabindex: "-1" }, refusal),
      actions(
        remedy && button(remedy.label, () => run(remedy.run), { kind: "danger" }),
        !question.isFinal && cancel,
        confirm,
      ),
    ];
    render(dialog, h("form", { onsubmit, oninput }, parts));
  };

  draw();
  return show(dialog).then((isDone) => {
    if (isDone && question.done) announce(question.done, remark);
    return isDone;
  });
}

/** @param {HTMLDialogElement} dialog @returns {Promise<boolean>} */
function show(dialog) {
  // One press of Escape must not discard an edited text.
  dialog.addEventListener("input", ({ target }) => {
    if (target instanceof HTMLTextAreaElement) dialog.oncancel = (event) => event.preventDefault();
  });

  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      // A page cannot always keep Escape from closing a dialog.
      if (isBusy(dialog)) return dialog.showModal();
      dialog.remove();
      resolve(dialog.returnValue !== "");
    });
  });
}

/** A labelled field. It keeps its text while its name stays the same. @param {string} label @param {Attributes} attributes */
export function field(label, attributes, tag = "input") {
  return h(
    "label",
    { key: String(attributes.name ?? label) },
    label,
    h(tag, { autocomplete: "off", spellcheck: "false", ...attributes }),
  );
}

/** A labelled checkbox, whose value is absent unless it is checked. @param {string} label @param {string} name */
export const checkbox = (label, name) =>
  h("label", { key: name, class: "switch" }, h("input", { type: "checkbox", name }), label);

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
