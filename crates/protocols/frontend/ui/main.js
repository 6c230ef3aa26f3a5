// Shows the page that the address names, and keeps it up to date.

import { token } from "./api.js";
import { openCatalog } from "./catalog/client.js";
import { useAccess } from "./data/access.js";
import { useStatus } from "./data/cluster.js";
import { dropUnused, readDue } from "./data/resources.js";
import { accessPage } from "./pages/access.js";
import { graphPage } from "./pages/graph.js";
import { hostPage, hostsPage } from "./pages/hosts.js";
import { keyPage } from "./pages/key.js";
import { keysPage, locksPage } from "./pages/keys.js";
import { loginPage } from "./pages/login.js";
import { membersPage } from "./pages/members.js";
import { guardsPage, overridesPage } from "./pages/overrides.js";
import { overviewPage } from "./pages/overview.js";
import { searchPage } from "./pages/search.js";
import { servicePage } from "./pages/service.js";
import { servicesPage } from "./pages/services.js";
import { timelinePage } from "./pages/timeline.js";
import { usagePage } from "./pages/usage.js";
import { empty, heading, link, loaded } from "./view/components.js";
import { closeDialogs } from "./view/dialog.js";
import { onRedraw, redraw, render, visible } from "./view/dom.js";
import { href, param, readRoute, route } from "./view/route.js";
import { shell, unreachable } from "./view/shell.js";

/** How often the resources are checked for their age. */
const TICK_MS = 250;

/** The catalog for the search is loaded after the first page has had time for its own requests. */
const CATALOG_DELAY_MS = 1500;

/** The title of each page, its content, and that of its items. @type {Map<string, [string, () => Child, ((item: string) => Child)?]>} */
const PAGES = new Map([
  ["overview", ["Overview", overviewPage]],
  ["timeline", ["Timeline", timelinePage]],
  ["services", ["Services", servicesPage, servicePage]],
  ["graph", ["Graph", graphPage]],
  ["hosts", ["Hosts", hostsPage, hostPage]],
  ["keys", ["Keys", keysPage, keyPage]],
  ["locks", ["Locks", locksPage]],
  ["overrides", ["Overrides", overridesPage]],
  ["guards", ["Guards", guardsPage]],
  ["usage", ["Usage", usagePage]],
  ["members", ["Members", membersPage]],
  ["access", ["Access", accessPage]],
  ["search", ["Search", searchPage]],
]);

const missingPage = () => [
  heading("No such page", ""),
  empty("This address names no page", link(href("overview"), "Open the overview")),
];

let wantsCatalog = false;

/** The address names an instance, and the page has not scrolled to it yet. */
let wantsInstance = param("instance") !== "";

function scrollToInstance() {
  const row = wantsInstance && document.querySelector("tr:has(+ .details)");
  if (!row) return;
  row.scrollIntoView();
  wantsInstance = false;
}

function draw() {
  const { page, item } = route();
  const [title, list, one] = PAGES.get(page) ?? ["No such page", missingPage];
  const [access, status] = [useAccess(), useStatus()];
  // Every valid token has an id, apart from the administrator token of the member, which has all rules.
  const isUnknown = access.data?.enforced && !access.data.tokenId && access.data.rules.length === 0;
  const needsToken = isUnknown || (status.data?.security?.accessEnforced && !token());
  const isLogin =
    needsToken || page === "login" || [access, status].some(({ error }) => error?.reason === "UNAUTHENTICATED");
  const content = () =>
    status.error ? unreachable(status.error) : loaded(access, () => (item && one ? one(item) : list()));
  render(
    /** @type {HTMLElement} */ (document.getElementById("app")),
    isLogin ? loginPage(access.data) : shell(access.data, content()),
  );
  document.title = visible(`${isLogin ? "Sign in" : item || title} – Quorate`);
  if (isLogin) closeDialogs();
  if (wantsCatalog && !isLogin) openCatalog();
  scrollToInstance();
  dropUnused();
}

addEventListener("hashchange", () => {
  const before = route();
  readRoute();
  wantsInstance = param("instance") !== "";
  const isOtherPage = before.page !== route().page || before.item !== route().item;
  if (isOtherPage) scrollTo(0, 0);
  draw();
  if (isOtherPage) document.querySelector("main")?.focus({ preventScroll: true });
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || /** @type {Element} */ (event.target).closest("input, select, textarea, dialog")) return;
  event.preventDefault();
  document.getElementById("search")?.focus();
});
// A page from the back/forward cache has lost its worker.
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());

onRedraw(draw);
setInterval(readDue, TICK_MS);
setTimeout(() => {
  wantsCatalog = true;
  redraw();
}, CATALOG_DELAY_MS);
draw();
