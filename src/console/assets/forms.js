// Forms, and the changes that they send.

import { call, reason } from "./api.js";
import { button, fill, html, sentence } from "./dom.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {Record<string, string>} Values */

/**
 * @param {string} label
 * @param {string} name
 * @param {import("./dom.js").Attributes} [attributes]
 * @returns {HTMLElement}
 */
export function field(label, name, attributes = {}) {
  const input = html(attributes.rows ? "textarea" : "input", { name, autocapitalize: "off", spellcheck: "false", ...attributes });
  return html("label", { class: attributes.rows ? "wide" : null }, label, input);
}

/**
 * @param {string} action The label of the button.
 * @param {Child[]} fields
 * @param {(values: Values) => Promise<Child | void>} submit Returns the outcome to show.
 * @returns {HTMLFormElement}
 */
export function form(action, fields, submit) {
  const outcome = html("output", {});
  const element = html("form", {}, ...fields, html("button", { type: "submit" }, action), outcome);
  element.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    fill(outcome);
    try {
      const shown = await submit(/** @type {Values} */ (Object.fromEntries(new FormData(element))));
      outcome.className = typeof shown === "string" ? "good" : "";
      fill(outcome, shown ?? null);
    } catch (error) {
      outcome.className = "problem";
      fill(outcome, ...sentence(reason(error)));
    }
    element.ariaBusy = null;
  });
  return element;
}

/**
 * @param {string} path
 * @param {object} body
 * @returns {Promise<string>} What was done.
 */
export async function change(path, body) {
  const { done } = await call(path, body);
  dispatchEvent(new Event("refresh"));
  return `Done: ${done}`;
}

/**
 * A form that is folded away, and left out of a read-only console.
 * @param {import("./dom.js").Viewer} viewer
 * @param {string} title
 * @param {HTMLFormElement} content
 * @returns {import("./dom.js").Widget | false}
 */
export function offered(viewer, title, content) {
  return !viewer.changes_refusal && { element: html("details", { class: "card" }, html("summary", {}, title), content), update() {} };
}

/**
 * Asks before a change that cannot be undone. A refusal is shown in the dialog.
 * @param {string} question
 * @param {string} action The label of the button.
 * @param {Child[]} fields
 * @param {(values: Values) => Promise<unknown>} submit
 */
export function confirmFirst(question, action, fields, submit) {
  const dialog = html("dialog", { class: "card", "aria-label": question }, html("h2", {}, question));
  // Cancel comes first, so that it has the focus in a dialog without fields.
  dialog.append(form(action, [...fields, button("Cancel", () => dialog.close())], (values) => submit(values).then(() => dialog.close())));
  dialog.addEventListener("close", () => dialog.remove());
  document.querySelector("main")?.append(dialog);
  dialog.showModal();
}

/**
 * A button that deletes a topic or a group once its name is typed, and then shows their list.
 * @param {import("./dom.js").Viewer} viewer
 * @param {"topic" | "group"} kind
 * @param {string} name
 * @param {string} consequence
 * @returns {HTMLElement | false}
 */
export function deleter(viewer, kind, name, consequence) {
  if (viewer.administration_refusal) return false;
  const element = button(`Delete ${kind}`, () => {
    const fields = [html("p", { class: "note wide" }, consequence), field("Type its name to confirm", "confirmation", { autocomplete: "off" })];
    confirmFirst(`Delete ${kind} ${name}?`, "Delete", fields, async ({ confirmation }) => {
      await call(`delete-${kind}`, { name, confirmation });
      if (element.isConnected) location.hash = `#/${kind}s`;
    });
  });
  element.className = "danger";
  return element;
}

/**
 * @param {string} text
 * @returns {number | null}
 */
export const numberOrNull = (text) => (text === "" ? null : Number(text));
