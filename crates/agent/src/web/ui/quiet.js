// Submits the silence and acknowledgement form. The token is kept until the tab is closed.
"use strict";

const KEPT = "roundsman-token";

function asked(form, button, fields) {
  const target = form.dataset.target;
  const [by, why] = [fields.get("by") || "somebody", fields.get("why")];
  if (button.value === "end") return ["DELETE", `api/v2/silence/${encodeURIComponent(button.dataset.id)}`];
  if (button.value === "ack") return ["POST", `v1/targets/${encodeURIComponent(target)}/ack`, { by, why }];
  const now = Date.now();
  return ["POST", "api/v2/silences", {
    matchers: [{ name: "target", value: target, isRegex: false, isEqual: true }],
    startsAt: new Date(now).toISOString(),
    endsAt: new Date(now + fields.get("span") * 1000).toISOString(),
    createdBy: by,
    comment: why,
  }];
}

document.addEventListener("submit", async (event) => {
  const form = event.target.closest("form.hush");
  if (!form) return;
  event.preventDefault();
  const fields = new FormData(form);
  const token = fields.get("token") || sessionStorage.getItem(KEPT) || "";
  const [method, place, body] = asked(form, event.submitter, fields);
  const say = (text) => {
    form.querySelector("output").textContent = text;
  };
  try {
    const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
    const base = document.querySelector(".brand").getAttribute("href");
    const answer = await fetch(base + place, { method, headers, body: body && JSON.stringify(body) });
    if (!answer.ok) {
      const problem = await answer.json().catch(() => ({}));
      return say(problem.detail || `The node returned status ${answer.status}.`);
    }
    sessionStorage.setItem(KEPT, token);
    form.reset();
    say("Done.");
    refresh();
  } catch {
    say("The node is not responding.");
  }
});
