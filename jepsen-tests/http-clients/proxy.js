import { once } from "node:events";
import { connect, createServer } from "node:net";

/** Starts a TCP proxy to the node at `url`. It ends with the test. */
export async function startProxy(t, url) {
  const sockets = [];
  const server = createServer((client) => {
    const node = connect(new URL(url).port, "127.0.0.1");
    for (const [from, to] of [[client, node], [node, client]]) {
      sockets.push(from);
      from.on("error", () => to.destroy()).pipe(to);
    }
    node.on("data", (chunk) => {
      proxy.received += chunk;
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address();
  const proxy = {
    url: `http://127.0.0.1:${port}`,
    received: "",
    start: () => once(server.listen(port, "127.0.0.1"), "listening"),
    stop() {
      server.close();
      for (const socket of sockets.splice(0)) socket.destroy();
    },
    /** Keeps the connections open, and forwards nothing more on them. */
    hang() {
      for (const socket of sockets) socket.unpipe();
    },
  };
  t.after(proxy.stop);
  return proxy;
}
