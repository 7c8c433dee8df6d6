// Converts times to the reader's time zone. Without this script they are shown in UTC.
"use strict";

const WAYS = {
  second: { year: "numeric", month: "2-digit", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" },
  minute: { hour: "2-digit", minute: "2-digit", hourCycle: "h23" },
  day: { day: "numeric", month: "short" },
  zoned: { year: "numeric", month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23", timeZoneName: "short" },
};
const formats = Object.fromEntries(Object.entries(WAYS).map(([as, way]) => [as, new Intl.DateTimeFormat(undefined, way)]));

function write(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

function localize() {
  for (const time of document.querySelectorAll("time[data-as]")) {
    write(time, formats[time.dataset.as].format(new Date(time.dateTime)));
  }
  for (const time of document.querySelectorAll("time[data-span]")) {
    time.title = formats.second.format(new Date(time.dateTime));
  }
  for (const title of document.querySelectorAll("title[data-at]")) {
    write(title, title.textContent.replace(/^[^:]*:\d\d UTC/, formats.second.format(new Date(title.dataset.at))));
  }
  const named = new Intl.DateTimeFormat("en", { timeZoneName: "short" }).formatToParts(new Date());
  const zone = named.find((part) => part.type === "timeZoneName").value;
  for (const place of document.querySelectorAll("[data-zone]")) write(place, zone);
}

localize();
