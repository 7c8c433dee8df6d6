// Uploads the file of an import with a progress bar, and shows the response in place of the form.
addEventListener("submit", (event) => {
  const form = event.target;
  const box = form.querySelector("#upload-progress");
  if (!box) return;
  event.preventDefault();

  const input = form.elements.file;
  const button = form.querySelector("#upload");
  const bar = box.querySelector("progress");
  const status = box.querySelector("span");
  const show = (text, isRunning) => {
    box.hidden = false;
    bar.hidden = !isRunning;
    button.disabled = isRunning;
    status.classList.toggle("invalid", !isRunning);
    if (status.textContent !== text) status.textContent = text;
  };
  const fail = (why) => show(`${why} The command “roundsman import --apply” sends only the settings.`, false);
  if (input.files[0].size > Number(input.dataset.limit)) {
    fail("The file is too large.");
    return;
  }

  const request = new XMLHttpRequest();
  request.upload.addEventListener("progress", ({ loaded, total }) => {
    bar.value = loaded / total;
    show(`Uploading: ${Math.floor(100 * bar.value)}%`, true);
  });
  request.upload.addEventListener("load", () => {
    bar.removeAttribute("value");
    show("Reading the file…", true);
  });
  request.addEventListener("error", () => fail("The upload was interrupted. Try again."));
  request.addEventListener("load", () => {
    const main = request.response?.querySelector("main");
    if (!main) {
      fail(`The upload failed with status ${request.status}. A proxy may limit its size or duration.`);
      return;
    }
    document.title = request.response.title;
    document.querySelector("main").replaceWith(main);
    history.replaceState(null, "", request.responseURL);
    const heading = main.querySelector("h1") ?? main;
    heading.tabIndex = -1;
    heading.focus({ focusVisible: false });
    scrollTo(0, 0);
  });
  request.open("POST", form.action);
  request.setRequestHeader("Accept", "text/html");
  request.responseType = "document";
  request.send(new FormData(form));
  show("Uploading: 0%", true);
});
