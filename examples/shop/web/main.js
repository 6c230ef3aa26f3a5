// The front of the shop. It passes each order on to the service `orders`.
import { once } from "node:events";
import { createServer } from "node:http";
import { Quorate } from "quorate";

const version = process.env.VERSION;
await using registry = new Quorate();
const dispatcher = registry.watch("orders").dispatcher();

const server = createServer(async (request, response) => {
  try {
    const order = await fetch(`http://orders/orders?item=${encodeURIComponent(request.url.slice(1))}`, {
      method: "POST",
      dispatcher,
    });
    response.writeHead(order.status).end(`web ${version} > ${await order.text()}`);
  } catch (error) {
    response.writeHead(502).end(`web: ${error.cause?.message ?? error.message}`);
  }
});
await once(server.listen(0, "127.0.0.1"), "listening");
const registration = await registry.register({ service: "web", port: server.address().port, version });

await once(process, "SIGTERM");
await registration.close();
await server[Symbol.asyncDispose]();
