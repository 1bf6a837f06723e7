// Live updates and the slider. Both fetch the page's own URL, and patch the document to match.

/** The time after which a console that sends nothing counts as gone. It exceeds a call's limit. */
const PATIENCE_MS = 60_000;

const byId = (id) => document.getElementById(id);
let readAt = performance.now() - Number(document.body.dataset.ageMs);
/** The request in progress, if any. */
let request = null;
/** The URL that the slider asks for, until it is fetched. */
let wanted = null;
let timer;

/** Makes `old` equal to `fresh`. Nodes stay where they can, and so do focus and selections. */
function patch(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeName !== fresh.nodeName || old.nodeType !== Node.ELEMENT_NODE) {
    old.replaceWith(fresh);
    return;
  }
  const hasNewValue = old.getAttribute("value") !== fresh.getAttribute("value");
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  // The slider's scale grows with the hunt, so its position must follow even while it has the focus.
  const isEdited = old.id === "slider" ? wanted : old === document.activeElement;
  if (old instanceof HTMLInputElement && hasNewValue && !isEdited) old.value = fresh.value;
  const [olds, freshes] = [[...old.childNodes], [...fresh.childNodes]];
  for (const [index, child] of freshes.entries()) {
    if (index < olds.length) patch(olds[index], child);
    else old.append(child);
  }
  for (const child of olds.slice(freshes.length)) child.remove();
}

function showAge() {
  const seconds = Math.floor((performance.now() - readAt) / 1000);
  byId("age").textContent = seconds < 120 ? `${seconds} s` : `${Math.floor(seconds / 60)} min`;
}

/** Fetches the URL that the slider wants, or else the present one as a live update. */
async function load() {
  clearTimeout(timer);
  const url = wanted;
  wanted = null;
  const own = { controller: new AbortController(), isUpdate: !url };
  request = own;
  try {
    const response = await fetch(url ?? location.href, {
      headers: url ? {} : { "x-live-update": "1" },
      signal: AbortSignal.any([own.controller.signal, AbortSignal.timeout(PATIENCE_MS)]),
    });
    const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
    if (fresh.body.dataset.ageMs) {
      if (url) history.replaceState(null, "", url);
      readAt = performance.now() - Number(fresh.body.dataset.ageMs);
      patch(document.body, fresh.body);
    } else {
      byId("offline").hidden = false;
    }
  } catch {
    if (!own.controller.signal.aborted) byId("offline").hidden = false;
  }
  request = null;
  showAge();
  if (wanted) load();
  else timer = setTimeout(update, Number(document.body.dataset.intervalMs));
}

/** Starts a live update. A tab that nobody sees asks for none. */
function update() {
  if (!request && !document.hidden) load();
}

document.addEventListener("input", ({ target }) => {
  if (target.id !== "slider") return;
  const [first, last] = [Number(target.dataset.firstMs), Number(target.dataset.lastMs)];
  const share = target.valueAsNumber / Number(target.max);
  wanted = new URL(location.href);
  if (share === 1) wanted.searchParams.delete("at");
  else wanted.searchParams.set("at", new Date(first + (last - first) * share).toISOString());
  // One step is in progress at a time, so a drag skips the positions that it has passed.
  if (!request) load();
  else if (request.isUpdate) request.controller.abort();
});

document.addEventListener("click", async ({ target }) => {
  if (!target.matches("[data-copy]")) return;
  const command = target.previousElementSibling;
  // The selection confirms the copy, and lets the user make it if the browser refuses.
  getSelection().selectAllChildren(command);
  const copied = navigator.clipboard.writeText(command.textContent);
  target.textContent = await copied.then(
    () => "Copied",
    () => "Press Ctrl-C",
  );
});

document.addEventListener("visibilitychange", update);
setInterval(showAge, 1000);
timer = setTimeout(update, Number(document.body.dataset.intervalMs));
