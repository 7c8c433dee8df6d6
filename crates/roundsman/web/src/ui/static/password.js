
// Lets a person see the password that they are choosing.
for (const button of document.querySelectorAll("#reveal")) {
  const input = document.getElementById(button.getAttribute("aria-controls"));
  const show = (isShown) => {
    input.type = isShown ? "text" : "password";
    button.setAttribute("aria-pressed", isShown);
  };
  button.hidden = false;
  button.addEventListener("click", () => show(input.type === "password"));
  // A browser would remember the content of a text field, and offer it in other forms.
  input.form.addEventListener("submit", () => show(false));
}
