// Keeps an open public page current, and withdraws its states while the node does not respond.
// A reload would keep the old states while it hangs, and would not recover from an error page.
// Also writes dates in the page's language, and moves between days with the arrow keys.
"use strict";

const REFRESH = 20000; // ms between requests
const TIMEOUT = 10000; // ms
const DAY = 86400000; // ms
const DATE = { year: "numeric", month: "short", day: "numeric" };

let latest = 0;

function dateFormat(options) {
  try {
    return new Intl.DateTimeFormat(document.documentElement.lang, options);
  } catch {
    return new Intl.DateTimeFormat(undefined, options);
  }
}

// Times are in the reader's zone. A calendar day is the same for all readers.
let times, dates;

function localize() {
  times = dateFormat({ ...DATE, hour: "numeric", minute: "2-digit", timeZoneName: "short" });
  dates = dateFormat({ ...DATE, timeZone: "UTC" });
  for (const time of document.querySelectorAll("time")) {
    const { date } = time.dataset;
    time.textContent = date ? dates.format(new Date(date)) : times.format(new Date(time.dateTime));
  }
}

function position(element) {
  return [...element.parentElement.children].indexOf(element);
}

// A page may have 18,000 days, so each is prepared only when a visitor reaches it.
function prepare(day) {
  const date = dates.format(Date.parse(day.parentElement.dataset.from) + position(day) * DAY);
  const heading = day.querySelector("b");
  if (!day.hasAttribute("tabindex")) day.tabIndex = -1;
  if (!heading) day.dataset.day = date;
  else if (heading.textContent !== date) heading.textContent = date;
}

function focusDay(day) {
  if (!day?.offsetWidth) return;
  prepare(day);
  for (const other of day.parentElement.querySelectorAll("[tabindex='0']")) other.tabIndex = -1;
  day.tabIndex = 0;
  day.focus({ preventScroll: true });
}

function dayOf(element) {
  return element?.closest?.(".days > i");
}

for (const type of ["pointerover", "focusin"]) {
  document.addEventListener(type, ({ target }) => {
    document.body.classList.remove("dismissed");
    if (dayOf(target)) prepare(dayOf(target));
  });
}

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") document.body.classList.add("dismissed");
  const day = dayOf(event.target);
  if (!day || event.altKey || event.ctrlKey || event.metaKey) return;
  const shown = [...day.parentElement.children].filter((it) => it.offsetWidth);
  const [at, step] = [shown.indexOf(day), document.dir === "rtl" ? -1 : 1];
  const next = { ArrowLeft: at - step, ArrowRight: at + step, Home: 0, End: shown.length - 1 }[event.key];
  if (next === undefined) return;
  event.preventDefault();
  focusDay(shown[next]);
});

document.addEventListener("click", ({ target }) => {
  if (target === dayOf(target)) focusDay(target);
  // Most sites refuse to be shown in a frame, so the links of an embedded page open a tab.
  if (window.top !== window) target.closest(".text a, .prose a, a.support")?.setAttribute("target", "_blank");
});

async function load() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT), cache: "no-store" });
  // The password has changed or the cookie has expired, so the visitor needs the form.
  if (response.headers.get("www-authenticate") === "Form") location.reload();
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  return response.ok || response.status === 404 ? page.querySelector("body.public main") : null;
}

function withdraw() {
  const main = document.querySelector("main");
  let headline = main.querySelector(".why");
  if (!headline) {
    headline = document.createElement("div");
    main.querySelector("header").after(headline);
  }
  headline.className = "why unknown";
  headline.textContent = main.dataset.offline;
  for (const state of main.querySelectorAll(".state")) {
    state.className = "state unknown";
    state.textContent = main.dataset.unknown;
  }
}

// Replaces `old`, and gives the focus to the element in the same place.
function replace(old, main) {
  const path = [];
  let focused = dayOf(document.activeElement) ?? document.activeElement;
  for (; focused !== old && old.contains(focused); focused = focused.parentElement) path.unshift(position(focused));
  const hovered = old.querySelector(".days > i:hover");
  const row = [...old.querySelectorAll(".days")].indexOf(hovered?.parentElement);
  old.replaceWith(main);
  localize();
  const again = hovered && main.querySelectorAll(".days")[row]?.children[position(hovered)];
  if (again) prepare(again);
  const next = path.reduce((parent, at) => parent?.children[at], main);
  if (dayOf(next)) focusDay(dayOf(next));
  else if (path.length) next?.focus({ preventScroll: true });
}

async function refresh() {
  if (document.hidden) return;
  const request = ++latest;
  const main = await load().catch(() => null);
  if (request !== latest) return;
  if (!main) return withdraw();
  for (const { id } of document.querySelectorAll("details[open]")) {
    main.ownerDocument.getElementById(id)?.setAttribute("open", "");
  }
  document.title = main.ownerDocument.title;
  document.documentElement.lang = main.ownerDocument.documentElement.lang;
  replace(document.querySelector("main"), main);
  showFeed();
}

// Only the browser knows the address at which a proxy publishes the page.
function showFeed() {
  const feed = document.getElementById("feed");
  const copy = document.getElementById("copy");
  if (!feed) return;
  feed.textContent = feed.href;
  copy.hidden = false;
  copy.onclick = async () => {
    getSelection().selectAllChildren(feed);
    // The clipboard API needs HTTPS.
    if (navigator.clipboard) await navigator.clipboard.writeText(feed.href);
    else document.execCommand("copy");
    copy.textContent = copy.dataset.done;
  };
}

localize();
showFeed();
// Feed readers keep links to the anchors of notices that have since left the overview.
const anchored = /^#notice-([\w-]+)$/.exec(location.hash)?.[1];
if (anchored && !document.getElementById(`notice-${anchored}`)) location.replace(`?incident=${anchored}`);
setInterval(refresh, REFRESH);
document.addEventListener("visibilitychange", refresh);
