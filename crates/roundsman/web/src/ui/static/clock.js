// Converts times to the reader's time zone. Without this script they are shown in UTC.

const WAYS = {
  second: { year: "numeric", month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23", timeZoneName: "short" },
  clock: { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" },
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
  localizeFields();
}

localize();
// A form's times are in the reader's zone, unless the form already names one.
for (const input of document.querySelectorAll("input[data-zone-name]")) input.value ||= formats.second.resolvedOptions().timeZone;

// The server fills in these times in UTC. An update of the page may add further fields.
function localizeFields() {
  for (const group of document.querySelectorAll("[data-local-times]")) {
    const zone = group.querySelector("input[type=hidden]");
    if (zone.value) continue;
    zone.value = formats.second.resolvedOptions().timeZone;
    group.querySelector(".zone").textContent = zone.value;
    for (const input of group.querySelectorAll("input[type=datetime-local]")) {
      const at = new Date(`${input.defaultValue}Z`);
      if (input.defaultValue) input.value = new Date(at - at.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
    }
  }
}
