// Shows the kind and name that the server infers from the address, and its summary of the timing. Keeps the fields of
// other kinds out of a submission. The stylesheet hides those fields, so the form also works without
// this script.
"use strict";

{
  const form = document.querySelector(".editor form");
  const [address, kind, name, zones] = ["address", "kind", "name", "zone-list"].map((id) => document.getElementById(id));
  const automatic = kind.options[0];
  let timer = 0;
  let asked = 0;
  let listed = 0;
  const timingFields = ["interval", "retry_interval", "fall", "settings"];
  let timingTimer = 0;
  let summarized = 0;

  // A disabled field keeps its value, in case the user returns to its kind.
  const update = () => {
    const current = kind.selectedOptions[0].dataset.kind;
    for (const control of form.querySelectorAll("[data-for] :is(input, select, textarea)")) {
      const kinds = control.closest("[data-for]").dataset.for.split(" ");
      control.disabled = !kinds.includes(current) && !control.hasAttribute("aria-invalid");
    }
    if (current === "http_steps") document.getElementById("more").open = true;
  };

  const ask = async (fields) => {
    const body = new URLSearchParams(fields);
    for (const hidden of form.querySelectorAll("[name=form_token]")) body.set(hidden.name, hidden.value);
    // The form has a control named "action", which hides the property.
    return (await fetch(form.getAttribute("action"), { method: "POST", body })).json();
  };

  const listContainers = async () => {
    const mine = ++listed;
    const hint = document.getElementById("container-hint");
    address.removeAttribute("list");
    if (!hint.dataset.for.split(" ").includes(kind.value)) return;
    try {
      const { daemon, from_node } = form.elements;
      const found = await ask({ action: "containers", daemon: daemon.value, from_node: from_node?.value ?? "" });
      if (mine !== listed) return;
      document.getElementById("containers").replaceChildren(...found.options.map(([name, state]) => new Option(state, name)));
      address.setAttribute("list", "containers");
      hint.textContent = found.hint;
    } catch {
      // The name can still be typed.
    }
  };

  const infer = async () => {
    const mine = ++asked;
    try {
      const inferred = await ask({ action: "infer", kind: kind.value, address: address.value });
      if (mine !== asked || !inferred.name) return;
      const option = address.value.trim() && [...kind.options].find((it) => it.value === inferred.kind);
      automatic.dataset.kind = option ? option.value : "http";
      automatic.textContent = option ? `Automatic: ${option.textContent}` : "Automatic";
      if (!form.elements.revision) name.placeholder = address.value.trim() || kind.value === "push" ? inferred.name : "Automatic";
      update();
    } catch {
      // The server infers the same when the form is saved.
    }
  };

  const summarizeTiming = async () => {
    const mine = ++summarized;
    const values = Object.fromEntries(timingFields.map((id) => [id, form.elements[id].value]));
    // No summary is better than one of earlier values.
    const { summary = "" } = await ask({ action: "timing", ...values }).catch(() => ({}));
    if (mine === summarized) document.getElementById("timing").textContent = summary;
  };

  form.addEventListener("input", (event) => {
    if (!timingFields.includes(event.target.id)) return;
    clearTimeout(timingTimer);
    timingTimer = setTimeout(summarizeTiming, 150);
  });
  address.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(infer, 150);
  });
  kind.addEventListener("change", () => {
    update();
    infer();
  });
  form.addEventListener("change", (event) => {
    if (event.target.matches("#kind, #daemon, #from_node")) listContainers();
  });

  // After such a change, a rule may no longer apply, so its box shows the target's own choice.
  form.addEventListener("input", (event) => {
    if (!event.target.matches("#group, #labels")) return;
    for (const box of form.querySelectorAll("#notify [data-own]:disabled")) {
      box.checked = box.dataset.own === "true";
      box.disabled = false;
      form.querySelector(`[type=hidden][name="${CSS.escape(box.name)}"]`)?.remove();
    }
  });

  // A browser suggests only whole values, so each suggestion repeats the items that precede it.
  for (const input of form.querySelectorAll("#labels, #depends_on, #from, #from_each")) {
    const values = [...input.list.options].map((option) => option.value);
    input.addEventListener("input", () => {
      const before = input.value.match(/^.*,\s*/)?.[0] ?? "";
      input.list.replaceChildren(...values.map((value) => new Option("", before + value)));
    });
  }
  zones.append(...Intl.supportedValuesOf("timeZone").map((zone) => new Option("", zone)));

  // Going back restores the values of the fields after this script has run.
  window.addEventListener("pageshow", () => {
    update();
    if (address.value || kind.value) infer();
    listContainers();
    const isChanged = (id) => form.elements[id].value !== form.elements[id].defaultValue;
    if (timingFields.some(isChanged)) summarizeTiming();
  });
}
