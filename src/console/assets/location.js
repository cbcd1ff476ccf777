// The state of a view is its URL: `#/PAGE?name=NAME&OPTION=VALUE`.

import { html } from "./dom.js";

/** @returns {string} */
export const pageName = () => location.hash.replace(/^#\/?/, "").split("?")[0];

/** @returns {URLSearchParams} */
export const options = () => new URLSearchParams(location.hash.split("?").slice(1).join("?"));

/**
 * Changes the URL without a step in the browser's history, and asks for new data. An empty value
 * removes its option.
 * @param {Record<string, string>} changes
 */
export function setOptions(changes) {
  const all = options();
  for (const [name, value] of Object.entries(changes)) {
    if (value) all.set(name, value);
    else all.delete(name);
  }
  history.replaceState(null, "", `#/${pageName()}${all.size ? `?${all}` : ""}`);
  dispatchEvent(new Event("refresh"));
}

/**
 * @param {string} page
 * @param {string} name
 * @param {Record<string, string>} [more]
 * @returns {string}
 */
export const address = (page, name, more = {}) => `#/${page}?${new URLSearchParams({ name, ...more })}`;

/**
 * @param {string} page
 * @returns {(name: string | number | null) => import("./dom.js").Child} Makes links to the page.
 */
export function linkTo(page) {
  return (name) => (name == null ? "–" : html("a", { href: address(page, String(name)) }, String(name) || "(empty)"));
}
