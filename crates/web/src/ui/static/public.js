// Keeps an open public page current, and withdraws its states while the node does not respond.
// A reload would keep the old states while it hangs, and would not recover from an error page.
"use strict";

const REFRESH = 20000; // ms between requests
const TIMEOUT = 10000; // ms

let latest = 0;

async function load() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT), cache: "no-store" });
  // The password has changed or the cookie has expired, so the visitor needs the form.
  if (response.headers.get("www-authenticate") === "Form") location.reload();
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  return response.ok ? page.querySelector("body.public main") : null;
}

function withdraw() {
  const headline = document.querySelector(".why");
  headline.className = "why unknown";
  headline.textContent = "This page cannot be updated. The current status is unknown.";
  for (const state of document.querySelectorAll(".state")) {
    state.className = "state stale";
    state.textContent = "no recent result";
  }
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
  document.querySelector("main").replaceWith(main);
  localize();
}

// Most sites refuse to be shown in a frame, so the links of an embedded page open a tab.
document.addEventListener("click", ({ target }) => {
  if (window.top !== window) target.closest(".text a")?.setAttribute("target", "_blank");
});

setInterval(refresh, REFRESH);
document.addEventListener("visibilitychange", refresh);
