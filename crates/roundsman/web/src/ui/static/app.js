// Keeps the page current by fetching its URL as a fragment and patching each `data-live` region.
//
// An update keeps focus, input, ticked boxes and open `details`. It matches list items by `id` or
// `data-key`, leaves the children of a `data-keep` element alone, and then dispatches `refreshed` on
// `document`. The page also works without this script.
"use strict";

const DEBOUNCE = 250; // ms from an event to the fetch that it causes
const REFRESH = 5000; // ms between fetches when nothing happens; in a hidden tab, browsers may wait a minute
const LATE = 15000; // ms after which the page is marked stale
const UNSEEN = 1000; // ms for which a reader may not have noticed a change

const pulse = document.getElementById("pulse");
const said = document.getElementById("said");
const root = document.querySelector(".brand").getAttribute("href"); // "/", or the proxy's prefix

let skew = Date.parse(pulse.dataset.now) - Date.now();
let fetched = Date.now();
let hasFailed = false; // the last fetch did not return this page
let isOpen = false;
let source = null;
let timer = 0;
let asking = null;

// ---- Patching ----

const MORPHING = {
  beforeNodeMorphed(from, to) {
    if (from.isEqualNode(to)) return false;
    if (!from.hasAttribute?.("data-keep") || !to.hasAttribute("data-keep")) return true;
    for (const { name, value } of to.attributes) from.setAttribute(name, value);
    return false;
  },
  beforeAttributeUpdated(name, element) {
    if (name === "value") return !element.matches("textarea, input:not([type=hidden], [type=checkbox], [type=radio])");
    return !["open", "checked", "selected", "data-copy"].includes(name);
  },
};

function patch(region, next) {
  if ("same" in next.dataset) return;
  // Idiomorph takes quadratic time for the thousands of squares of the wall, which have no state.
  if ("version" in next.dataset) return region.replaceWith(next);
  // Idiomorph identifies elements only by their ids.
  for (const item of [region, next].flatMap((it) => [...it.querySelectorAll("[data-key]:not([id])")])) {
    item.id = `${region.dataset.live}:${encodeURIComponent(item.dataset.key)}`;
  }
  Idiomorph.morph(region, next, { callbacks: MORPHING });
}

function apply(fresh) {
  const focused = document.activeElement;
  // Forms keep the page's ID, so that they are not patched, and an update cannot come between two clicks.
  const id = document.querySelector("[name=form_id]")?.value;
  if (id) for (const input of fresh.querySelectorAll("[name=form_id]")) input.setAttribute("value", id);
  for (const next of fresh.querySelectorAll("[data-live]")) {
    const region = document.querySelector(`[data-live="${next.dataset.live}"]`);
    if (region) patch(region, next);
  }
  localize();
  document.title = fresh.title;
  // Some browsers take the focus from an element that moves.
  if (focused?.isConnected && document.activeElement !== focused) focused.focus({ preventScroll: true });
  document.dispatchEvent(new Event("refreshed"));
}

function markTitle(mark) {
  document.title = mark + document.title.replace(/^\((\d+ down|offline)\) /, "");
}

// ---- Forms within live regions ----

// An offer to resolve a notice disappears if a target fails again. It comes back with what was typed.
const drafts = new Map();
document.addEventListener("input", ({ target }) => {
  if (target.matches("[data-draft]")) drafts.set(target.id, target.value);
});
document.addEventListener("refreshed", () => {
  for (const [id, text] of drafts) {
    const field = document.getElementById(id);
    if (field && field.value !== text) field.value = text;
  }
});

// An alert that joins a card just before a click on Acknowledge has not been seen, so the form leaves it out.
let listedSince = new Map();
const alertsOf = (parent) => [...parent.querySelectorAll("[name^='alert:'], [name^='dependent:']")].map((input) => input.name);
function noteAlerts(now) {
  listedSince = new Map(alertsOf(document).map((name) => [name, listedSince.get(name) ?? now]));
}
noteAlerts(-Infinity);
document.addEventListener("refreshed", () => noteAlerts(performance.now()));
document.addEventListener("formdata", ({ target, formData }) => {
  const listed = alertsOf(target);
  const unseen = listed.filter((name) => performance.now() - listedSince.get(name) < UNSEEN);
  if (unseen.length < listed.length) for (const name of unseen) formData.delete(name);
});

// ---- Fetching ----

function fragmentUrl() {
  const url = new URL(location.href);
  url.searchParams.set("fragment", "1");
  const version = document.querySelector("[data-live=wall]")?.dataset.version;
  if (version) url.searchParams.set("wall", version);
  return url;
}

// A hidden tab only polls for its title and icon. It has no event stream, because a browser allows
// only six connections to a host for all of its tabs.
async function refresh() {
  const isHidden = document.hidden;
  soon(REFRESH);
  asking?.abort();
  const mine = new AbortController();
  asking = mine;
  try {
    const signal = AbortSignal.any([mine.signal, AbortSignal.timeout(8000)]);
    const answer = await fetch(isHidden ? `${root}pulse` : fragmentUrl(), { signal, cache: "no-store" });
    // The target was deleted or the session has ended, so show the whole error page.
    if (!isHidden && [401, 404].includes(answer.status)) return location.reload();
    const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
    const stamp = fresh.getElementById("pulse");
    // A proxy may respond with its login page.
    if (!answer.ok || !stamp) throw new Error("the response is another page");
    const [icon, next] = [document, fresh].map((page) => page.querySelector("link[rel=icon]"));
    if (!icon.isEqualNode(next)) icon.replaceWith(next);
    skew = Date.parse(stamp.dataset.now) - Date.now();
    if (isHidden) markTitle(Number(stamp.dataset.down) ? `(${stamp.dataset.down} down) ` : "");
    else apply(fresh);
    [fetched, hasFailed] = [Date.now(), false];
  } catch {
    if (mine.signal.aborted) return;
    // The next fetch is already scheduled. One failure may be a restart.
    if (hasFailed) markTitle("(offline) ");
    hasFailed = true;
  } finally {
    if (asking === mine) asking = null;
    tick();
  }
}

function soon(wait) {
  clearTimeout(timer);
  timer = setTimeout(refresh, wait);
}

function subscribe() {
  if (source || document.hidden) return;
  source = new EventSource(`${root}v1/events`);
  source.addEventListener("open", () => {
    isOpen = true;
    soon(0);
  });
  source.addEventListener("transition", (event) => {
    const change = JSON.parse(event.data);
    const error = change.error ? `: ${change.error}` : "";
    said.textContent = `${change.target} is ${change.to}${error}`;
    burst();
  });
  source.addEventListener("gap", () => soon(0));
  source.addEventListener("error", () => {
    isOpen = false;
    // The browser does not reconnect after some responses, such as a 503.
    if (source?.readyState === EventSource.CLOSED) {
      unsubscribe();
      setTimeout(subscribe, REFRESH);
    }
    tick();
  });
}

function unsubscribe() {
  source?.close();
  source = null;
  isOpen = false;
}

// Only the first event of a burst starts the timer, so that later ones cannot postpone it.
let isPlanned = false;
function burst() {
  if (isPlanned) return;
  isPlanned = true;
  setTimeout(() => {
    isPlanned = false;
    // During a mass outage, aborting each slow fetch would never let one finish.
    if (asking) burst();
    else refresh();
  }, DEBOUNCE);
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) return unsubscribe();
  subscribe();
  soon(0);
});

// ---- Time ----

function span(seconds) {
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  const rest = (count, unit) => (count ? ` ${count}${unit}` : "");
  if (days) return `${days}d${rest(hours % 24, "h")}`;
  if (hours) return `${hours}h${rest(minutes % 60, "m")}`;
  return minutes ? `${minutes}m${rest(seconds % 60, "s")}` : `${seconds}s`;
}

function tick() {
  if (document.hidden) return;
  const now = Date.now();
  for (const time of document.querySelectorAll("time[data-span]")) {
    write(time, span(Math.max(0, Math.floor((now + skew - Date.parse(time.dateTime)) / 1000))));
  }
  let state = isOpen && !hasFailed ? "live" : "reconnecting";
  if (now - fetched > LATE) state = "stale";
  if (pulse.dataset.state !== state) pulse.dataset.state = state;
  write(pulse, state === "stale" ? `stale since ${new Date(fetched + skew).toTimeString().slice(0, 8)}` : state);
}

subscribe();
soon(REFRESH);
setInterval(tick, 1000);
