// Users, ACLs and settings.

import { button, fill, html, part } from "../dom.js";
import { plain } from "../format.js";
import { change, confirmFirst, field, form, offered } from "../forms.js";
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
  /** @type {import("../tables.js").Column[]} */
  const columns = [
    ["name", "Name", plain, "long"], ["value", "Value", plain, "long"],
    ["source", "Source", (source, row) => html("span", { title: row.no_effect }, source, row.no_effect && " (no effect)")],
  ];
  const changer = offered(viewer, "Change a setting", editor);
  if ("node" in resource) return part("settings", changer, table("settings", "Settings", "There are no settings.", columns));
  const changed = table("changed", "Changed settings", "All settings have their defaults.", columns);
  const defaults = table("defaults", "Default settings", "No setting has its default.", columns);
  [changed, defaults].forEach((it) => it.element.classList.add("settings"));
  return part("settings", changed, changer, defaults);
}

/** @returns {import("../dom.js").Widget} */
function aclCreator() {
  const choices = (/** @type {string[]} */ names) => names.map((name) => html("option", {}, name));
  const [resource, operation] = ["resource_type", "operation"].map((name) => html("select", { name }));
  /** The operations of each type of resource. @type {Map<string, string[]>} */
  let operations = new Map();
  const offerOperations = () => fill(operation, ...choices(operations.get(resource.value) ?? []));
  resource.addEventListener("change", offerOperations);
  const fields = [
    field("Principal", "principal", { required: true, placeholder: "User:alice" }),
    html("label", {}, "Permission", html("select", { name: "permission" }, ...choices(["ALLOW", "DENY"]))),
    html("label", {}, "Resource", resource), html("label", {}, "Operation", operation),
    field("Name", "resource_name", { placeholder: "* for all", title: "Leave it empty for the cluster" }),
    html("label", {}, "Pattern", html("select", { name: "pattern" }, ...choices(["LITERAL", "PREFIXED"]))),
    field("Host", "host", { placeholder: "any" }),
  ];
  const creator = form("Add", fields, (values) => change("create-acl", Object.fromEntries(Object.entries(values).map(([name, text]) => [name, text.trim()]))));
  const element = html("details", { class: "card" }, html("summary", {}, "Add an ACL"), creator);
  return {
    element,
    update(data) {
      element.hidden = !data.has_authorizer;
      if (operations.size) return;
      operations = new Map(data.operations);
      fill(resource, ...choices([...operations.keys()]));
      offerOperations();
    },
  };
}

/**
 * @param {Record<string, string>} acl
 * @returns {HTMLElement}
 */
function aclRemover(acl) {
  const names = acl.pattern === "PREFIXED" ? `names that start with ${acl.resource_name}` : acl.resource_name;
  const rule = `${acl.permission} ${acl.principal} to ${acl.operation} on ${acl.resource_type} ${names}, from ${acl.host === "*" ? "any host" : acl.host}`;
  const effect = `Clients may ${acl.permission === "DENY" ? "gain" : "lose"} this access at once.`;
  const element = button("Remove", () =>
    confirmFirst("Remove this ACL?", "Remove", [html("pre", { class: "wide" }, rule), html("p", { class: "note wide" }, effect)], () => change("delete-acl", acl)),
  );
  element.className = "danger";
  return element;
}

/**
 * @param {Viewer} viewer
 * @returns {Page}
 */
export function access(viewer) {
  const users = table("users", "Users", "There are no SCRAM users.", [["user", "User", plain, "long"], ["mechanisms", "Mechanisms"]]);
  const mayEdit = !viewer.administration_refusal;
  /** @type {import("../tables.js").Column[]} */
  const actions = mayEdit ? [["", "", (_, acl) => aclRemover(acl), "number"]] : [];
  const acls = table("acls", "ACLs", "There are no ACLs.", [
    ["principal", "Principal", plain, "long"], ["permission", "Permission", badge], ["operation", "Operation"],
    ["resource_type", "Resource"], ["resource_name", "Name", plain, "long"], ["pattern", "Pattern"], ["host", "Host"], ...actions,
  ]);
  return { title: "Users and ACLs", view: "access", widgets: [part("users", users), part("acls", mayEdit && aclCreator(), acls)] };
}
