// Opens the report in the reader's time zone. Without this script it is in UTC.
if (document.getElementById("report")) {
  const byId = (id) => document.getElementById(id);
  const resolve = (timeZone) => {
    try {
      return new Intl.DateTimeFormat("en", { timeZone }).resolvedOptions().timeZone;
    } catch {
      return null;
    }
  };

  // An address that names a period shows the same figures to every reader.
  const own = resolve(undefined);
  if ("opening" in byId("report").dataset && own !== "UTC") {
    // Browsers report some zones under a former name, such as Asia/Calcutta, which the node may not know.
    const known = [...byId("time_zone-list").options].map((option) => option.value);
    const zone = known.includes(own) ? own : known.find((name) => resolve(name) === own);
    if (zone) {
      const url = new URL(location.href);
      url.searchParams.set("time_zone", zone);
      location.replace(url);
    }
  }

  // A month and dates exclude each other.
  for (const [id, others] of [["month", ["from", "to"]], ["from", ["month"]], ["to", ["month"]]]) {
    byId(id).addEventListener("input", () => {
      for (const other of others) byId(other).value = "";
    });
  }

  const button = byId("print");
  if (button) {
    button.hidden = false;
    button.addEventListener("click", () => window.print());
  }
}
