/** The application behind the proxy in the HTTPS tests. It runs in a container, on the ports 3000 and 3001. */
import { hash } from "node:crypto";
import { createServer, type RequestListener } from "node:http";
import { hostname } from "node:os";

const PAGE = `<!doctype html><title>shop</title><output></output><script>
new WebSocket("wss://" + location.host).onmessage = ({ data }) => document.querySelector("output").append(data);
</script>`;

/** The requests that wait for `/release`. */
const held: (() => void)[] = [];

const handle: RequestListener = async (request, response) => {
  let bytes = 0;
  try {
    for await (const chunk of request) bytes += chunk.length;
  } catch {
    return;
  }
  if (request.url === "/page") response.writeHead(200, { "content-type": "text/html" }).end(PAGE);
  else if (request.url === "/slow") held.push(() => response.end("late"));
  else if (request.url === "/events") {
    response.writeHead(200, { "content-type": "text/event-stream" }).write("data: first\n\n");
    held.push(() => response.end("data: last\n\n"));
  } else {
    if (request.url === "/release") for (const finish of held.splice(0)) finish();
    response.end(JSON.stringify({ name: process.env.NAME, task: hostname(), bytes, headers: request.headers }));
  }
};

for (const port of [3000, 3001]) {
  createServer({ requestTimeout: 0 }, handle)
    .on("upgrade", ({ headers }, socket) => {
      const accept = hash("sha1", `${headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`, "base64");
      socket.write(
        `HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`,
      );
      // It greets on connection, and answers whatever arrives with the same frame.
      const greet = () => socket.write(Buffer.from("\x81\x05hello", "latin1"));
      greet();
      socket.on("data", greet).on("end", () => socket.end());
      socket.on("error", () => {});
    })
    // As Next.js does with HOSTNAME.
    .listen(port, process.env.ON_HOSTNAME ? hostname() : "0.0.0.0");
}
