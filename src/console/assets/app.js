// Shows the page that the URL names, polls its data, and handles the login.

import { call, keepSession, reason } from "./api.js";
import { button, fill, html, refusal } from "./dom.js";
import { field, form } from "./forms.js";
import { options, pageName } from "./location.js";
import { access } from "./pages/access.js";
import { group, groups, transactions } from "./pages/groups.js";
import { latency } from "./pages/latency.js";
import { mirror, mirrors } from "./pages/mirrors.js";
import { node, nodes } from "./pages/nodes.js";
import { overview } from "./pages/overview.js";
import { records } from "./pages/records.js";
import { schemas, subject } from "./pages/schemas.js";
import { topic, topics } from "./pages/topics.js";

/** @typedef {import("./dom.js").Page} Page */

const POLL_MILLIS = 3000;
const THEME = "millstream.theme";
/** Each page, with its entry in the menu. @type {Map<string, [string, (viewer: any, name: string) => Page]>} */
const PAGES = new Map(Object.entries({
  "": ["Overview", overview],
  nodes: ["Nodes", nodes],
  node: ["Nodes", node],
  topics: ["Topics", topics],
  topic: ["Topics", topic],
  records: ["Topics", records],
  groups: ["Groups", groups],
  group: ["Groups", group],
  schemas: ["Schemas", schemas],
  subject: ["Schemas", subject],
  mirrors: ["Mirrors", mirrors],
  mirror: ["Mirrors", mirror],
  latency: ["Latency", latency],
  transactions: ["Transactions", transactions],
  access: ["Users and ACLs", access],
}));

const [main, nav, account, trouble] = ["main", "nav", "#account", "#trouble"].map(
  (selector) => /** @type {HTMLElement} */ (document.querySelector(selector)),
);
/** @type {any} */
let session = null;
/** @type {Page | null} */
let page = null;
/** Counts the polls, so that a late response cannot replace a newer one. */
let turn = 0;
let timer = 0;

/** @param {string} text Empty while all is well. */
function report(text) {
  trouble.hidden = !text;
  fill(trouble, text);
}

async function poll() {
  const [own, shown] = [(turn += 1), page];
  clearTimeout(timer);
  if (!shown?.view || document.hidden) return;
  try {
    const data = await call(`${shown.view}?${options()}`);
    if (own !== turn) return;
    shown.widgets.forEach((widget) => widget && widget.update(data));
    report("");
  } catch (error) {
    if (own !== turn) return;
    report(`This page is not up to date: ${reason(error)}`);
  }
  main.ariaBusy = null;
  timer = setTimeout(poll, POLL_MILLIS);
}

function show() {
  if (!session?.viewer) return;
  const [section, make] = PAGES.get(pageName()) ?? [];
  const entries = [...PAGES].filter(([, [label]], at, all) => label !== all[at - 1]?.[1][0]);
  fill(nav, ...entries.map(([name, [label]]) => html("a", { href: `#/${name}`, "aria-current": label === section && "page" }, label)));
  page = make?.(session.viewer, options().get("name") ?? "") ?? {
    title: "Not found",
    widgets: [{ element: refusal("There is no such page", "choose one from the menu"), update() {} }],
  };
  document.title = `${page.title} · Millstream`;
  const top = html("div", { class: "bar" }, html("h1", {}, page.title), ...(page.tools ?? []));
  fill(main, top, ...page.widgets.map((widget) => widget && widget.element));
  main.ariaBusy = page.view ? "true" : null;
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  report("");
  poll();
}

/** @param {object} credentials Without any, the browser's client certificate is tried. */
async function logIn(credentials) {
  keepSession((await call("login", credentials)).session);
  await start();
}

function showLogin() {
  const { password, token } = session.login;
  const secret = { type: "password", autocomplete: "current-password" };
  const fields = [
    html("h1", {}, "Log in"),
    password && field("User", "user", { autocomplete: "username" }),
    password && field("Password", "password", secret),
    token && field(password ? "Or a token" : "Token", "token", { type: "password", autocomplete: "off" }),
    html("p", { class: "note wide" }, password || token
      ? "The console acts with your credentials, so the cluster's ACLs apply."
      : "This node has no passwords or tokens, so the login needs a client certificate."),
  ];
  fill(nav);
  fill(main, html("div", { class: "card login" }, form("Log in", fields, logIn)));
  main.querySelector("input")?.focus();
}

function switchTheme() {
  const isDark = (document.documentElement.dataset.theme ?? (matchMedia("(prefers-color-scheme: dark)").matches && "dark")) === "dark";
  localStorage.setItem(THEME, (document.documentElement.dataset.theme = isDark ? "light" : "dark"));
}

async function logOut() {
  await call("logout", {}).catch(() => {});
  keepSession(null);
  await start();
}

async function start() {
  page = null;
  turn += 1;
  try {
    session = await call("session");
  } catch (error) {
    report(reason(error));
    setTimeout(start, POLL_MILLIS);
    return;
  }
  report("");
  const { viewer, node: own, version } = session;
  const isReadOnly = viewer?.changes_refusal && viewer.administration_refusal;
  const facts = [viewer?.name, isReadOnly && "read-only", `node ${own}`].filter(Boolean).join(" · ");
  const title = [`Millstream ${version}`, isReadOnly && viewer.changes_refusal].filter(Boolean).join("; ");
  fill(account, html("span", { title }, facts), button("Theme", switchTheme), viewer?.has_session && button("Log out", logOut));
  if (viewer) show();
  else showLogin();
}

const theme = localStorage.getItem(THEME);
if (theme) document.documentElement.dataset.theme = theme;
addEventListener("hashchange", show);
addEventListener("refresh", poll);
addEventListener("sessionend", start);
document.addEventListener("visibilitychange", poll);
start();
