// Fills the page from the stream of scoreboards. Names are only ever inserted as text.

const SILENCE_MS_MAX = 30_000; // Two of the server's heartbeats.
const table = document.querySelector("table");
const element = (id) => document.getElementById(id);
const clock = new Intl.DateTimeFormat([], { weekday: "short", hour: "numeric", minute: "numeric" });
let shownPoints = new Map();

function toRow({ rank, player, name, points, solved, last_solve_at }) {
  const row = document.createElement("tr");
  const time = last_solve_at ? clock.format(new Date(last_solve_at)) : "–";
  const isolated = Object.assign(document.createElement("bdi"), { textContent: name });
  const cells = [[rank, "number"], [isolated, ""], [points, "number"], [solved, "number"], [time, "number wide"]];
  for (const [content, className] of cells) {
    Object.assign(row.insertCell(), { className }).append(content);
  }
  row.classList.toggle("scored", points > shownPoints.get(player));
  return row;
}

function show({ title, state, frozen, stale, total, rows }) {
  document.title = title;
  element("title").textContent = title;
  element("state").textContent = state;
  element("state").classList.toggle("good", state === "running");
  element("frozen").hidden = !frozen;
  element("stale").hidden = !stale;
  const players = `${total.toLocaleString("en")} ${total === 1 ? "player" : "players"}`;
  element("total").textContent = rows.length < total ? `The first ${rows.length} of ${players}` : players;
  table.tBodies[0].replaceChildren(...rows.map(toRow));
  shownPoints = new Map(rows.map((row) => [row.player, row.points]));
}

// EventSource gives up after a proxy's error page, and does not notice a dead network.
function connect() {
  const source = new EventSource(table.dataset.events);
  let watchdog;
  const reconnect = () => {
    source.close();
    clearTimeout(watchdog);
    element("stale").hidden = false;
    setTimeout(connect, 1000 + Math.random() * 4000);
  };
  const keepAlive = () => {
    clearTimeout(watchdog);
    watchdog = setTimeout(reconnect, SILENCE_MS_MAX);
  };
  source.addEventListener("error", reconnect);
  source.addEventListener("heartbeat", keepAlive);
  source.addEventListener("message", ({ data }) => {
    keepAlive();
    show(JSON.parse(data));
  });
  keepAlive();
}

connect();
