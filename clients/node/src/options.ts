import { hostname } from "node:os";
import { invalid } from "./errors.js";

/**
 * The settings of a client. A missing field has the value of its environment variable.
 * Without any of them, the client uses the cluster of `quorate dev`.
 */
export interface Options {
  /** The path of a credentials file (`QUORATE_CREDENTIALS`). The client follows its changes. */
  credentials?: string;
  /**
   * Addresses of members, separated by commas (`QUORATE_ENDPOINTS`). They replace those of the credentials.
   * The default port is 7300, and `https://` turns on TLS.
   */
  endpoints?: string;
  /** Replaces the token of the credentials (`QUORATE_TOKEN`, unless `credentials` or `tokenFile` is given). */
  token?: string;
  /** A file with the token (`QUORATE_TOKEN_FILE`, unless `credentials` or `token` is given). */
  tokenFile?: string;
  /** Turns on TLS (`QUORATE_TLS`). Without other CAs, the client trusts those of Node.js. */
  tls?: boolean;
  /** Turns on TLS with the CAs in this file (`QUORATE_TLS_CA_FILE`), unless the credentials have CAs. */
  caFile?: string;
  /** Turns on mTLS with this certificate (`QUORATE_CLIENT_CERT_FILE`). */
  certFile?: string;
  /** The key of that certificate (`QUORATE_CLIENT_KEY_FILE`). */
  keyFile?: string;
  /** Contains the services and keys (`QUORATE_NAMESPACE`). */
  namespace?: string;
  /** Names this program among the callers of a service, and in the output of a drain. */
  clientId?: string;
  /** Keeps weighted picks and calls in this zone while it has instances. */
  preferZone?: string;
  /** The second choice after `preferZone`. */
  preferRegion?: string;
  /** `false` limits the client to its endpoints, such as a load balancer. */
  discovery?: boolean;
  /** Limits each request with all its attempts. The default is 10 seconds. */
  timeoutMs?: number;
  /** Gets the failures of background work. The default is `console`. */
  logger?: { warn(message: string): void };
}

export type Settings = Required<Options>;

/** Returns the options with the values of the environment and the defaults. */
export function complete(options: Options): Settings {
  const variable = (name: string): string => process.env[`QUORATE_${name}`] ?? "";
  const hasToken = Boolean(options.credentials || options.token || options.tokenFile);
  const settings: Settings = {
    credentials: options.credentials || variable("CREDENTIALS"),
    endpoints: options.endpoints || variable("ENDPOINTS"),
    token: hasToken ? (options.token ?? "") : variable("TOKEN"),
    tokenFile: hasToken ? (options.tokenFile ?? "") : variable("TOKEN_FILE"),
    tls: options.tls || variable("TLS") === "true",
    caFile: options.caFile || variable("TLS_CA_FILE"),
    certFile: options.certFile || variable("CLIENT_CERT_FILE"),
    keyFile: options.keyFile || variable("CLIENT_KEY_FILE"),
    namespace: options.namespace || variable("NAMESPACE"),
    clientId: options.clientId ?? "",
    preferZone: options.preferZone ?? "",
    preferRegion: options.preferRegion ?? "",
    discovery: options.discovery ?? true,
    timeoutMs: options.timeoutMs ?? 10_000,
    logger: options.logger ?? console,
  };
  checkFields("options", options, Object.keys(settings).join(" "));
  if (!["true", "false", ""].includes(variable("TLS"))) {
    throw invalid("environment variable QUORATE_TLS: write true or false");
  }
  if (settings.token && settings.tokenFile) {
    throw invalid("token: a token file is set as well; set only one of them");
  }
  if (!settings.certFile !== !settings.keyFile) {
    throw invalid("client certificate: give both the certificate file and the key file");
  }
  if (!/^[!-~]{0,64}$/.test(settings.clientId)) {
    throw invalid("clientId: give at most 64 ASCII characters without spaces");
  }
  if (!(Number.isInteger(settings.timeoutMs) && settings.timeoutMs > 0)) {
    throw invalid("timeoutMs: give a whole number above 0");
  }
  return settings;
}

/** Refuses a mistyped field, which JavaScript would ignore. Spaces separate the `known` names. */
export function checkFields(name: string, value: unknown, known: string): void {
  const fields = known.split(" ");
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    throw invalid(`${name}: give an object with some of the fields ${fields.join(", ")}`);
  }
  const unknown = Object.keys(value).find((field) => !fields.includes(field));
  if (unknown !== undefined) {
    throw invalid(`${name}: the field ${unknown} is unknown; there are ${fields.join(", ")}`);
  }
}

/** The name of this host, cut to the length that members accept. */
export const HOST_NAME: string = hostname().slice(0, 64);
