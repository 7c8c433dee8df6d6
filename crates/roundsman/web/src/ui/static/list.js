
// The search, the selection and the keys of a list. This follows `app.js`, on every live page.
{
  const search = document.getElementById("search");
  const box = document.getElementById("q");
  const terms = [...(box?.list?.options ?? [])].map((option) => [option, option.value]);
  let typing = 0;

  const narrow = () => {
    const wanted = new URLSearchParams([...new FormData(search)].filter(([, value]) => value)).toString();
    history.replaceState(null, "", wanted ? `?${wanted}` : location.pathname);
    document.getElementById("done")?.remove();
    refresh();
  };

  // A browser completes the whole field, so each suggestion has to begin with the earlier terms.
  const suggest = () => {
    const earlier = box.value.match(/^(?:(?:[^\s"]|"[^"]*")*\s)*/)[0];
    for (const [option, term] of terms) option.value = earlier + term;
  };

  search?.addEventListener("submit", (event) => {
    event.preventDefault();
    narrow();
  });
  search?.addEventListener("input", () => {
    if (box) suggest();
    clearTimeout(typing);
    typing = setTimeout(narrow, 150);
  });

  // The box for all matching targets ticks the rows, and clearing a row clears that box.
  let wasAll = false;
  const count = (event) => {
    const [all, ticked] = [document.querySelector("thead .pick input"), document.getElementById("ticked")];
    if (!all || !ticked) return;
    const rows = [...document.querySelectorAll("tbody .pick input")];
    if (rows.includes(event.target)) all.checked = false;
    else if (all.checked || wasAll) for (const row of rows) row.checked = all.checked;
    wasAll = all.checked;
    const selected = rows.filter((row) => row.checked).length;
    all.indeterminate = selected > 0 && !all.checked;
    write(ticked, `${selected} selected`);
  };
  document.addEventListener("change", count);
  document.addEventListener("refreshed", count);

  // Each action returns whether it has used the key.
  const step = (by) => {
    const rows = [...document.querySelectorAll("[data-row]")].filter((row) => row.offsetParent);
    const at = rows.indexOf(document.activeElement.closest("tr")?.querySelector("[data-row]") ?? document.activeElement);
    const next = at < 0 ? rows.at(by > 0 ? 0 : -1) : (rows[at + by] ?? rows[at]);
    next?.focus();
    next?.scrollIntoView({ block: "nearest" });
    return Boolean(next);
  };
  const press = (element) => {
    element?.click();
    return Boolean(element);
  };
  const leave = () => {
    if (box && location.search) location.assign(location.pathname);
    else if (!document.querySelector("dialog[open], .actions details[open]")) press(document.querySelector("[data-back]"));
  };
  const keysOfPage = {
    Escape: leave,
    ArrowDown: () => step(1),
    ArrowUp: () => step(-1),
    j: () => step(1),
    k: () => step(-1),
    x: () => press(document.activeElement.closest("tr")?.querySelector(".pick input")),
    "/": () => {
      box?.focus();
      box?.select();
      return Boolean(box);
    },
  };
  const keysOfBox = {
    // While a list of suggestions is open, the browser handles the arrows itself.
    ArrowDown: () => step(1),
    Escape: () => {
      if (!box.value) box.blur();
      box.value = "";
      search.dispatchEvent(new Event("input"));
      return true;
    },
  };
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || event.defaultPrevented) return;
    const field = event.target.closest("input:not(.pick *), select, textarea");
    if (field && field !== box) return;
    if ((field ? keysOfBox : keysOfPage)[event.key]?.()) event.preventDefault();
  });

  // Return to the list with its previous filters.
  document.addEventListener("click", (event) => {
    if (!event.target.closest("[data-back]") || history.length < 2) return;
    if (document.referrer.split("?")[0] === location.origin + root) {
      event.preventDefault();
      history.back();
    }
  });

  // A folded section stays folded after a search and on the next visit, for as long as the tab is open.
  const restoreFolds = () => {
    for (const fold of document.querySelectorAll("details[data-remember]")) fold.open = !sessionStorage.getItem(fold.id);
  };
  document.addEventListener("click", (event) => {
    const fold = event.target.closest("details[data-remember]");
    if (!fold) return;
    // The click has not toggled the section yet.
    if (fold.open) sessionStorage.setItem(fold.id, "folded");
    else sessionStorage.removeItem(fold.id);
  });
  document.addEventListener("refreshed", restoreFolds);
  restoreFolds();
}
