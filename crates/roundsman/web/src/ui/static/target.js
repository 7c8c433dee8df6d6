
// A target's page: its times of day, its menus and its heartbeat URL.
// This file is served as one module with uPlot and chart.js, and uses `formats` and `write` of clock.js.

// "02:14", or "02:14 on Jan 4" unless that is today.
function timeOfDay(at) {
  const date = new Date(at);
  const time = formats.minute.format(date);
  return date.toDateString() === new Date().toDateString() ? time : `${time} on ${formats.day.format(date)}`;
}

function localizeTimesOfDay() {
  for (const time of document.querySelectorAll("time[data-time-of-day]")) write(time, timeOfDay(time.dateTime));
}

localizeTimesOfDay();
document.addEventListener("refreshed", localizeTimesOfDay);

function closeMenu(event) {
  const menu = document.querySelector(".actions .menu[open]");
  if (event.key !== "Escape" || event.isComposing || !menu) return;
  menu.open = false;
  menu.querySelector("summary").focus();
  event.preventDefault();
}

// This must precede the listener of list.js, for which Escape leaves the page.
document.addEventListener("keydown", closeMenu, { capture: true });

for (const code of document.querySelectorAll("[data-origin] .copyable code")) {
  code.textContent = code.textContent.replace(code.closest("[data-origin]").dataset.origin, location.origin);
}
