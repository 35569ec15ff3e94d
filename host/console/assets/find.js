// "/" opens the finder, which shows the hits of /find as one types.
"use strict";
(() => {
  const PAUSE = 120; // after a key, in milliseconds
  const dialog = document.getElementById("finder");
  const found = document.getElementById("found");
  const input = dialog?.querySelector("[name=q]");
  if (!(dialog instanceof HTMLDialogElement && input instanceof HTMLInputElement && found)) return;
  let timer = 0;

  const search = async () => {
    const q = input.value;
    const text = await fetch(`/find?${new URLSearchParams({ q })}`).then((answer) => answer.text()).catch(() => "");
    if (q !== input.value) return;
    const hits = new DOMParser().parseFromString(text, "text/html").querySelector(".hits");
    found.replaceChildren(hits ?? "The host does not answer.");
  };

  /** @param {Event} event */
  const open = (event) => {
    event.preventDefault();
    dialog.showModal();
    input.select();
    search();
  };

  document.addEventListener("keydown", (event) => {
    const isTyping = document.activeElement?.matches("input:not([type=checkbox]), textarea, select");
    if (event.key === "/" && !isTyping && !event.metaKey && !event.ctrlKey) open(event);
  });
  document.getElementById("find-link")?.addEventListener("click", open);
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(search, PAUSE);
  });
  dialog.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    // From the field, Enter opens the first hit.
    const stops = [input, ...[...found.querySelectorAll("a")].slice(1)];
    const here = stops.findIndex((stop) => stop === document.activeElement);
    stops.at((Math.max(here, 0) + step) % stops.length)?.focus();
  });
})();
