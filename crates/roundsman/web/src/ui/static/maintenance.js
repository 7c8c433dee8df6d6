// Assists with the forms for maintenance windows, sinks and the status page. All also work without this script.
{
  const byId = (id) => document.getElementById(id);

  // ---- Time zone ----

  // Browsers report some zones under a former name, such as Asia/Calcutta, which the node may not know.
  const ownZone = () => {
    const resolve = (timeZone) => {
      try {
        return new Intl.DateTimeFormat("en", { timeZone }).resolvedOptions().timeZone;
      } catch {
        return null;
      }
    };
    const own = resolve(undefined);
    const known = [...byId("zones").options].map((option) => option.value);
    return known.includes(own) ? own : known.find((name) => resolve(name) === own);
  };

  const zone = document.querySelector("[data-fresh]") && ownZone();
  // After a step back in history, the browser has restored the user's input.
  if (zone && performance.getEntriesByType("navigation")[0]?.type !== "back_forward") {
    byId("zone").value = zone;
    const hour = 3600000;
    const now = Date.now() - new Date().getTimezoneOffset() * 60000;
    for (const [id, ahead] of [["start", 1], ["end", 2]]) {
      byId(id).value = new Date((Math.floor(now / hour) + ahead) * hour).toISOString().slice(0, 16);
    }
  }

  // A new notification or status page starts in the browser's zone.
  const prefilled = byId(byId("zones")?.dataset.prefills);
  const proposed = prefilled && ownZone();
  if (proposed && proposed !== "UTC") {
    const show = () => byId("zone-shown")?.replaceChildren(prefilled.value || "UTC");
    prefilled.defaultValue = proposed;
    prefilled.addEventListener("input", show);
    show();
    // Messages to customers use the zone of their page.
    byId("no_alerts")?.addEventListener("change", ({ target }) => {
      if (["", proposed].includes(prefilled.value)) prefilled.value = target.checked ? "" : proposed;
      show();
    });
  }

  // Moving the start moves the end with it.
  let start = byId("start")?.valueAsNumber;
  byId("start")?.addEventListener("change", ({ target }) => {
    if (Number.isNaN(target.valueAsNumber)) return;
    const end = byId("end").valueAsNumber + target.valueAsNumber - start;
    if (!Number.isNaN(end)) byId("end").valueAsNumber = end;
    start = target.valueAsNumber;
  });

  // ---- Lists of checkboxes ----

  for (const filter of document.querySelectorAll(".picker [data-filter]")) {
    const picker = filter.closest(".picker");
    const list = picker.querySelector("ul");
    const hide = () => {
      const words = filter.value.toLowerCase().split(/\s+/);
      for (const row of list.children) {
        const text = `${row.dataset.name} ${row.querySelector("label").textContent}`.toLowerCase();
        row.hidden = !words.every((word) => text.includes(word));
      }
    };
    // Asks the node for the matches beyond the list. Ticked rows stay, with their input.
    const search = async () => {
      const [text, status] = [filter.value, picker.querySelector("[role=status]")];
      const body = new URLSearchParams(new FormData(filter.form));
      body.set(filter.dataset.filter, "true");
      try {
        const response = await fetch(filter.form.getAttribute("action"), { method: "POST", body });
        const found = new DOMParser().parseFromString(await response.text(), "text/html").getElementById(picker.id);
        if (text !== filter.value) return;
        const ticked = [...list.querySelectorAll("li:has(:checked)")];
        const names = new Set(ticked.map((row) => row.dataset.name));
        const others = [...found.querySelectorAll("li")].filter((row) => !names.has(row.dataset.name));
        // The user may have cleared a tick since the request.
        for (const row of others) for (const box of row.querySelectorAll(":enabled:checked")) box.checked = false;
        for (const row of list.querySelectorAll("li:not(:has(:checked))")) row.remove();
        list.append(...others);
        status.textContent = found.querySelector("[role=status]").textContent;
        hide();
      } catch {
        status.textContent = "The search failed. Try again.";
      }
    };
    let typing = 0;
    filter.addEventListener("input", () => {
      hide();
      clearTimeout(typing);
      if (filter.name) typing = setTimeout(search, 200);
    });
    filter.addEventListener("keydown", (event) => {
      if (event.key === "Enter") event.preventDefault();
    });
    picker.querySelector("[data-tick]")?.addEventListener("click", () => {
      const boxes = [...picker.querySelectorAll("li:not([hidden]) [type=checkbox]:enabled")];
      const isAnyUnticked = boxes.some((box) => !box.checked);
      for (const box of boxes) box.checked = isAnyUnticked;
    });
  }

  // ---- Status page ----

  // The browser knows the page's address better than a node that was not told.
  const guesses = document.querySelectorAll("[data-guess] code");
  const guessed = guesses[0]?.textContent;
  for (const code of guesses) code.textContent = code.textContent.replaceAll(guessed, byId("open-page").href);

  // Both must fit in one item. The page shows the logo 44 px high, on screens with up to three times that density.
  const IMAGES = { logo: { bytes: 32 * 1024, height: 132 }, icon: { bytes: 6 * 1024, height: 64 } };

  const scaled = async (file, { bytes, height }) => {
    const fits = (url) => ((url.length - url.indexOf(",") - 1) * 3) / 4 <= bytes;
    const image = new Image();
    image.src = await new Promise((resolve, reject) => {
      const reader = new FileReader();
      reader.onload = () => resolve(reader.result);
      reader.onerror = reject;
      reader.readAsDataURL(file);
    });
    await image.decode();
    if (fits(image.src) && /^image\/(png|jpeg|gif|webp|svg\+xml)$/.test(file.type)) return image.src;
    const canvas = document.createElement("canvas");
    for (let scale = Math.min(1, height / image.height, 1024 / image.width); ; scale *= 0.8) {
      canvas.width = Math.ceil(image.width * scale);
      canvas.height = Math.ceil(image.height * scale);
      const context = canvas.getContext("2d");
      context.imageSmoothingQuality = "high";
      context.drawImage(image, 0, 0, canvas.width, canvas.height);
      const url = ["image/png", "image/webp"].map((type) => canvas.toDataURL(type, 0.9)).find(fits);
      if (url) return url;
    }
  };

  for (const [name, limits] of Object.entries(IMAGES)) {
    const part = (suffix) => byId(`${name}-${suffix}`);
    const set = (url) => {
      byId(name).value = url;
      if (url) part("preview").src = url;
      part("preview").hidden = !url;
      part("remove").hidden = !url;
      part("error").textContent = "";
    };
    part("choose")?.addEventListener("click", () => part("file").click());
    part("remove")?.addEventListener("click", () => {
      set("");
      part("choose").focus();
    });
    part("file")?.addEventListener("change", async ({ target }) => {
      try {
        if (target.files.length) set(await scaled(target.files[0], limits));
      } catch {
        part("error").textContent = "This file is not an image. Choose a PNG, JPEG, GIF, WebP or SVG file.";
      }
      target.value = "";
    });
  }
}

// Buttons in place of the positions in the order of a status page.
for (const list of document.querySelectorAll(".order ol")) {
  const field = (item) => item.querySelector(":scope > div > input");
  const movable = () => [...list.children].filter(field);
  const arrange = (items) => {
    list.prepend(...items);
    items.forEach((item, at) => {
      field(item).value = at + 1;
    });
  };
  arrange(movable().sort((a, b) => field(a).value - field(b).value));
  for (const item of movable()) {
    field(item).type = "hidden";
    for (const [step, arrow, word] of [[-1, "↑", "up"], [1, "↓", "down"]]) {
      const button = Object.assign(document.createElement("button"), { type: "button", textContent: arrow });
      button.setAttribute("aria-label", `Move ${item.firstElementChild.firstElementChild.textContent} ${word}`);
      button.addEventListener("click", () => {
        const items = movable();
        const at = items.indexOf(item);
        if (!items[at + step]) return;
        [items[at], items[at + step]] = [items[at + step], item];
        arrange(items);
        button.focus();
      });
      item.firstElementChild.append(button);
    }
  }
}

// A picker beside the accent colour. The text field stays, because a picker cannot be empty.
for (const text of document.querySelectorAll("input#accent")) {
  const picker = Object.assign(document.createElement("input"), { type: "color", className: "colour", value: text.value || text.placeholder });
  picker.setAttribute("aria-label", "Choose the accent colour");
  picker.addEventListener("input", () => {
    text.value = picker.value;
  });
  text.addEventListener("input", () => {
    if (/^#[0-9a-f]{6}$/i.test(text.value)) picker.value = text.value;
  });
  text.after(picker);
}
