
// Copies the text of a `.copyable` block when its button is pressed.
document.addEventListener("click", async (event) => {
  const button = event.target.closest("[data-copy]");
  if (!button) return;
  const code = button.closest(".copyable").querySelector("code");
  let isCopied = true;
  try {
    await navigator.clipboard.writeText(code.textContent);
  } catch {
    // Over plain HTTP there is no `navigator.clipboard`. If this fails too, the text stays selected.
    getSelection().selectAllChildren(code);
    isCopied = document.execCommand("copy");
  }
  const said = document.getElementById("said");
  button.dataset.copy = isCopied ? "Copied" : "Press Ctrl+C";
  said.textContent = button.dataset.copy;
  setTimeout(() => {
    button.dataset.copy = "";
    said.textContent = "";
  }, 2000);
});
