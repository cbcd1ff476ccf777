// Users, ACLs and settings.

import { html, part } from "../dom.js";
import { plain } from "../format.js";
import { change, field, form, offered } from "../forms.js";
import { badge, table } from "../tables.js";

/** @typedef {import("../dom.js").Page} Page */
/** @typedef {import("../dom.js").Viewer} Viewer */

/**
 * @param {Viewer} viewer
 * @param {{ topic: string } | { node: number }} resource
 * @returns {import("../dom.js").Widget}
 */
export function settings(viewer, resource) {
  const fields = [field("Setting", "name", { required: true }), field("Value; empty for the default", "value", { placeholder: "7d, 1GiB, true" })];
  if ("node" in resource) {
    const scopes = [html("option", { value: "" }, "this node"), html("option", { value: "all" }, "all brokers")];
    fields.push(html("label", {}, "For", html("select", { name: "scope" }, ...scopes)));
  }
  const editor = form("Apply", fields, ({ name, value, scope }) =>
    change("change-setting", { ...(scope ? {} : resource), name: name.trim(), value: value || null }),
  );
  return part("settings",
    offered(viewer, "Change a setting", editor),
    table("settings", "Settings", "There are no settings.", [
      ["name", "Name", plain, "long"], ["value", "Value", plain, "long"],
      ["source", "Source", (source, row) => html("span", { title: row.no_effect }, source, row.no_effect && " (no effect)")],
    ]),
  );
}

/** @returns {Page} */
export function access() {
  const users = table("users", "Users", "There are no SCRAM users.", [["user", "User", plain, "long"], ["mechanisms", "Mechanisms"]]);
  const acls = table("acls", "ACLs", "There are no ACLs.", [
    ["principal", "Principal", plain, "long"], ["permission", "Permission", badge], ["operation", "Operation"],
    ["resource_type", "Resource"], ["resource_name", "Name", plain, "long"], ["pattern", "Pattern"], ["host", "Host"],
  ]);
  return { title: "Users and ACLs", view: "access", widgets: [part("users", users), part("acls", acls)] };
}
