// The entry point: draws the page of the current address inside the frame.
//
// `lib` talks to the gateway and keeps data, `parts` are the pieces of pages, `actions` are the dialogs that change
// something, `pages` has one module for each section, and `frame` is everything around a page. Each folder imports
// only from those before it.

import { banner } from "./frame/banner.js";
import { signInPage } from "./frame/identity.js";
import { listenForKeys } from "./frame/keyboard.js";
import { revealCurrentSection, sidebar, topBar } from "./frame/navigation.js";
import { SECTIONS } from "./frame/sections.js";
import { restoreTheme } from "./frame/theme.js";
import { caller, hasLostRights } from "./lib/access.js";
import { followOtherTabs, takeKeyFromAddress } from "./lib/credentials.js";
import { escapeHidden, h, patch } from "./lib/dom.js";
import { currentRoute, href } from "./lib/routes.js";
import { draw, isRejected, poll, start } from "./lib/store.js";
import { searchPage } from "./pages/search.js";
import { closeDialog, dismissDialog } from "./parts/dialog.js";
import { empty, heading, pending, sheet } from "./parts/layout.js";
import { hideSecrets } from "./parts/secrets.js";

const root = document.querySelector("#app") ?? document.body;

let drawnPage = "";
/** @type {Api.Caller | undefined} */
let drawnFor;

function render() {
  const route = currentRoute();
  const pageKey = href(route.section, route.name);
  if (pageKey !== drawnPage) hideSecrets();
  drawnPage = pageKey;
  const section = SECTIONS.find(({ id }) => id === route.section);
  const identity = caller();
  if (isRejected() || hasLostRights(drawnFor, identity.data)) forgetSecrets();
  drawnFor = identity.data;
  const needsToken = identity.error?.status === 401 || identity.data?.rules?.length === 0;
  /** @type {Resource<Api.Cluster>} */
  const cluster = needsToken ? {} : poll("/cluster", { everyMs: 10_000 });
  // The page comes first, because the frame reports the state of its resources.
  const content = needsToken ? signInPage(identity) : page(route);
  const main = h("main", { "data-key": pageKey }, content);
  patch(root, [
    sidebar(route, cluster.data),
    h("div", { class: "content" }, topBar(route), banner(cluster.data), main),
  ]);
  revealCurrentSection();
  const titles = [route.name, section?.title, cluster.data?.cluster, "Wardlock"];
  document.title = escapeHidden(titles.filter(Boolean).join(" · "));
}

/** @param {Route} route */
function page(route) {
  if (!caller().data) return sheet(pending(caller()));
  if (route.section === "search") return searchPage(route);
  const section = SECTIONS.find(({ id }) => id === route.section);
  if (!section) return [heading("No such page"), sheet(empty("This address is not a page of the console."))];
  if (!section.isAllowed()) return [heading(section.title), sheet(empty("No rule lets your identity read this."))];
  return route.name !== null && section.detail ? section.detail(route.name, route) : section.list(route);
}

/** A dialog lives outside the page, so a drawing does not remove what it shows. */
function forgetSecrets() {
  closeDialog();
  hideSecrets();
}

function navigate() {
  takeKeyFromAddress();
  dismissDialog();
  const before = document.querySelector("main");
  draw();
  if (before?.isConnected) return;
  // A screen reader announces the new page, and Tab continues from its top.
  document.querySelector("h1")?.focus({ preventScroll: true });
  scrollTo(0, 0);
}

takeKeyFromAddress();
followOtherTabs(forgetSecrets);
restoreTheme();
listenForKeys();
addEventListener("hashchange", navigate);
start(render);
