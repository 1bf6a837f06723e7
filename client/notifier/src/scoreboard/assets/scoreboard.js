// Fills the page with the standings and their chart. Names are only ever inserted as text.

const SILENCE_MS_MAX = 10_000; // Two of the server's heartbeats.
const LOAD_MS_MAX = 30_000;
const POLL_MS = 3_000;
const CHART_POLL_MS = 10_000;
const table = document.querySelector("table");
const element = (id) => document.getElementById(id);
const clock = new Intl.DateTimeFormat([], { month: "short", day: "numeric", hour: "numeric", minute: "numeric" });
const formatTime = (time) => clock.format(new Date(time));
const query = new URLSearchParams(location.search);
const isSelection = Boolean(query.get("search")) || query.has("row");
const isOwn = (row) => [row.link, row.player ?? row.name].includes(query.get("row"));
const linkTo = (page) => `?${new URLSearchParams({ ...Object.fromEntries(query), page })}`;
let shown = { rows: [] };

function create(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

function toRow(entry) {
  const { rank, name, points, solved, last_solve_at } = entry;
  const row = create("tr", { ariaCurrent: isOwn(entry) ? "true" : null });
  const link = create("a", { href: `?${new URLSearchParams({ row: entry.link })}` }, create("bdi", {}, name));
  for (const content of [rank, link, points, solved, last_solve_at ? formatTime(last_solve_at) : "–"]) {
    row.append(create("td", { className: content === link ? "" : "number" }, content));
  }
  row.classList.toggle("leader", rank <= 3);
  row.classList.toggle("scored", points > shown.rows.find((it) => it.link === entry.link)?.points);
  return row;
}

function show(board) {
  const { title, state, frozen, stale, total, unlisted, page, pages, rows } = board;
  if (pages && page > pages) return location.replace(linkTo(pages));
  keepAlive();
  document.title = title;
  element("title").textContent = title;
  element("state").textContent = state;
  element("state").classList.toggle("good", state === "running");
  element("frozen").hidden = !frozen;
  element("stale").hidden = !stale;
  const notes = [`${total.toLocaleString("en")} ${total === 1 ? "player" : "players"}`];
  if (unlisted) notes.push(`The last ${unlisted.toLocaleString("en")} are not listed or searched`);
  if (isSelection && !pages) notes.unshift("No such player");
  element("total").textContent = notes.join(". ");
  element("page").textContent = pages > 1 ? `Page ${page} of ${pages}` : "";
  for (const [id, to] of [["previous", page - 1], ["next", page + 1]]) {
    element(id).href = linkTo(to);
    element(id).hidden = to < 1 || to > pages;
  }
  // Unchanged rows stay in place, so that their links keep the focus.
  const body = table.tBodies[0];
  for (const [index, row] of rows.map(toRow).entries()) {
    if (index === body.rows.length) body.append(row);
    else if (!row.isEqualNode(body.rows[index])) body.rows[index].replaceWith(row);
  }
  while (body.rows.length > rows.length) body.deleteRow(-1);
  shown = board;
  showSchedule();
}

function showSchedule() {
  const { state, starts_at, ends_at, freeze_at, frozen_at } = shown;
  const countdown = (verb, time, states) => {
    const seconds = Math.ceil((Date.parse(time) - Date.now()) / 1000);
    if (!(seconds > 0 && states.includes(state))) return null;
    const days = seconds < 86_400 ? "" : `${Math.floor(seconds / 86_400)} d `;
    return `${verb} in ${days}${new Date(seconds * 1000).toISOString().slice(11, 19)} (${formatTime(time)})`;
  };
  const underWay = ["running", "paused"];
  const lines = [
    countdown("Starts", starts_at, ["draft", "open"]),
    countdown("Ends", ends_at, underWay),
    frozen_at ? `Standings frozen since ${formatTime(frozen_at)}` : countdown("Freezes", freeze_at, underWay),
  ];
  element("schedule").replaceChildren(...lines.filter(Boolean).map((line) => create("span", {}, line)));
}

function shape(tag, attributes, ...children) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

function showChart({ times, top, rows }) {
  element("history").hidden = element("to-history").hidden = times[0] === times.at(-1) || !rows.length;
  if (element("history").hidden) return;
  // The scale is logarithmic, so that the first ranks stay apart.
  const lowest = Math.max(2, ...rows.flatMap((row) => row.ranks));
  const y = (rank) => (100 * Math.log(rank)) / Math.log(lowest);
  const x = (index) => (100 * index) / (times.length - 1);
  const styleOf = (row, index) => `series ${isOwn(row) ? "own" : `series-${index}`}`;
  const toLine = (row, index) => {
    const steps = row.ranks.map((rank, at) => (rank ? `${row.ranks[at - 1] ? "L" : "M"}${x(at)} ${y(rank)}h0` : ""));
    return shape("g", { class: styleOf(row, index) }, shape("path", { d: steps.join("") }));
  };
  const ticks = [1, 2, 3, 5, 10, 20, 50, 100].filter((rank) => rank <= lowest);
  document.querySelector(".chart svg").replaceChildren(
    ...ticks.map((rank) => shape("line", { class: "grid", x2: "100%", y1: `${y(rank)}%`, y2: `${y(rank)}%` })),
    ...ticks.map((rank) => shape("text", { x: "-0.6em", y: `${y(rank)}%`, dy: "0.3em", "text-anchor": "end" }, rank)),
    shape("text", { y: "100%", dy: "1.5em" }, formatTime(times[0])),
    shape("text", { x: "100%", y: "100%", dy: "1.5em", "text-anchor": "end" }, formatTime(times.at(-1))),
    shape("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, ...rows.map(toLine)),
  );
  const toLabel = (row, index) => create("span", { className: styleOf(row, index) }, create("bdi", {}, row.name));
  document.querySelector(".legend").replaceChildren(...rows.map(toLabel));
  element("history-note").textContent = `Ranks beyond ${top} are not drawn. Select a name in the table to add its line.`;
}

async function load(file) {
  const response = await fetch(`${table.dataset.path}/${file}?${query}`, { signal: AbortSignal.timeout(LOAD_MS_MAX) });
  return response.ok ? response.json() : Promise.reject(new Error(`HTTP ${response.status}`));
}

// Runs `update` while the page is visible.
async function repeat(pauseMs, update) {
  for (;;) {
    if (document.hidden) await new Promise((wake) => document.addEventListener("visibilitychange", wake, { once: true }));
    await update();
    await new Promise((wake) => setTimeout(wake, pauseMs * (0.5 + Math.random())));
  }
}

// A browser has only six HTTP/1.1 connections to a site. So only the newest tab or frame keeps a
// stream, and the others poll, as do all pages but the first.
const tabs = new BroadcastChannel("scoreboard");
let mayStream = !isSelection && Number(query.get("page") ?? 1) === 1;
let endStream = () => {};
let watchdog;

// Marks the page if the server falls silent. Neither EventSource nor fetch notices that soon.
function keepAlive() {
  clearTimeout(watchdog);
  watchdog = setTimeout(() => {
    element("stale").hidden = false;
    endStream();
  }, SILENCE_MS_MAX);
}

// Resolves when the stream has ended.
function stream() {
  tabs.postMessage("streaming");
  const source = new EventSource(`${table.dataset.path}/events`);
  const ended = new Promise((resolve) => { endStream = resolve; });
  source.addEventListener("error", endStream);
  source.addEventListener("heartbeat", keepAlive);
  source.addEventListener("message", ({ data }) => show(JSON.parse(data)));
  keepAlive();
  return ended.then(() => source.close());
}

tabs.addEventListener("message", () => {
  mayStream = false;
  endStream();
});
document.addEventListener("visibilitychange", () => endStream());
document.querySelector("input").value = query.get("search") ?? "";
element("all").hidden = !isSelection;
repeat(POLL_MS, async () => {
  await load("scoreboard.json").then(show).catch(() => { element("stale").hidden = false; });
  if (mayStream && !document.hidden) await stream();
});
repeat(CHART_POLL_MS, () => load("history.json").then(showChart).catch(() => {}));
setInterval(showSchedule, 1000);
