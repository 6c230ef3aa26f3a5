// The OpenID Connect provider `oidc-provider`, at which every name logs in. All but `guest` are in the group sre.

import { execFileSync } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

function createCertificates(directory) {
  const create = "req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:prime256v1";
  const issued = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
  for (const options of ["-subj /CN=ca -out ca.pem -keyout ca.key", `${issued} -subj /CN=a -out cert -keyout key`]) {
    execFileSync("openssl", `${create} ${options}`.split(" "), { cwd: directory, stdio: "ignore" });
  }
  const [ca, cert, key] = ["ca.pem", "cert", "key"].map((name) => readFileSync(`${directory}/${name}`, "utf8"));
  return { ca, cert, key };
}

/** It stops with the cluster. */
export async function startProvider(cluster, { idTokenSeconds = 600 } = {}) {
  const { ca, cert, key } = createCertificates(cluster.directory());
  const server = createServer({ cert, key }).listen(0, "127.0.0.1");
  await once(server, "listening");
  cluster.onStop(() => server.close().closeAllConnections());
  const url = `https://127.0.0.1:${server.address().port}`;
  const client = {
    client_id: "quorate",
    application_type: "native",
    token_endpoint_auth_method: "none",
    grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
    redirect_uris: ["http://localhost:7308/", `${cluster.url()}/ui/provider.html`],
  };
  const provider = new Provider(url, {
    clients: [client],
    jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
    claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
    conformIdTokenClaims: false,
    clientBasedCORS: (_context, origin) => origin === cluster.url(),
    features: { deviceFlow: { enabled: true } },
    ttl: { IdToken: idTokenSeconds },
    findAccount: (_context, name) => ({
      accountId: name,
      claims: () => ({ sub: name, email: `${name}@example.com`, groups: name === "guest" ? [] : ["all", "sre"] }),
    }),
  });
  let fetches = 0;
  provider.use(async (context, next) => {
    fetches += context.path === "/jwks" ? 1 : 0;
    await next();
    // Its pages would load a font from another host.
    if (typeof context.body === "string") context.body = context.body.replaceAll(/@import url\(.*?\);/g, "");
  });
  server.on("request", provider.callback());
  return { url, ca, fetches: () => fetches };
}
