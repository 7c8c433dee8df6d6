
// The response to a form takes the address of a page, so that Back and reload do not ask to submit the form again.
{
  const own = document.getElementById("own-address");
  if (own) history.replaceState(null, "", own.href);
}

// Back may restore a page with the ID that its form was submitted with. Submitting it again is a duplicate, unless
// another form came in between, such as Undo after Delete.
addEventListener("submit", ({ target }) => {
  if (target.elements.form_id) sessionStorage.setItem("form_id", target.elements.form_id.value);
});
addEventListener("pageshow", ({ persisted }) => {
  const inputs = document.querySelectorAll("[name=form_id]");
  if (!persisted || inputs[0]?.value === sessionStorage.getItem("form_id")) return;
  const id = crypto.getRandomValues(new Uint32Array(4)).join("-");
  for (const input of inputs) input.value = id;
});
