// Runs eureka-js-client until SIGTERM, and prints its cache as a line of JSON whenever it changes.
// The argument is a JSON object with the options. Warnings of the client go to the standard error output.

import { Eureka } from "eureka-js-client";

const options = JSON.parse(process.argv[2]);

const client = new Eureka({
  logger: { error: console.error, warn: console.error, info() {}, debug() {} },
  // As in the client's manual, the instance has no id.
  instance: {
    app: "web",
    vipAddress: "web",
    hostName: options.ip,
    ipAddr: options.ip,
    port: { $: 9002, "@enabled": true },
    dataCenterInfo: { "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", name: "MyOwn" },
    leaseInfo: { renewalIntervalInSecs: 1, durationInSecs: options.durationS },
  },
  eureka: {
    serviceUrls: { default: options.urls.map((url) => `${url}/apps/`) },
    // The client would ask the metadata service of a cloud.
    fetchMetadata: false,
    registerWithEureka: options.registers,
    heartbeatInterval: 1000,
    registryFetchInterval: 1000,
  },
});

let printed;
client.on("registryUpdated", () => {
  const instances = Object.values(client.cache.app).flat();
  const current = JSON.stringify(instances.map((it) => `${it.app} ${it.instanceId} ${it.hostName} ${it.port.$}`));
  if (current !== printed) console.log(current);
  printed = current;
});

process.on("SIGTERM", () => client.stop((error) => process.exit(error ? 1 : 0)));
client.start();
