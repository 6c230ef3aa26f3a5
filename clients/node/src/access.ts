import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { isIPv6 } from "node:net";
import { createSecureContext, type SecureContextOptions } from "node:tls";
import { invalid, messageOf } from "./errors.js";
import type { Settings } from "./options.js";

const DEV_ENDPOINTS = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303";
/** A token is longer than a label of a host name, so a misplaced one does not reach the name server. */
const ENDPOINT = /^(?:(https?):\/\/)?(\[[\da-f:.]+\]|(?:[\w-]{1,63}\.)*[\w-]{0,63})(?::(\d+))?\/?$/i;

/** What the settings and their files say about the cluster at one time. */
export interface Access {
  endpoints: string[];
  token: string;
  /** Missing for plain text. */
  tls?: SecureContextOptions;
  serverName?: string;
}

interface CredentialsFile {
  endpoints: string[];
  token: string;
  ca?: string;
  server_name?: string;
}

/** Reads the files again while the client runs, so that tokens and CAs can be replaced. */
export class AccessSource {
  readonly #settings: Settings;
  #last: Access;
  #readAt = performance.now();
  #lastProblem = "";

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#last = readAccess(settings);
  }

  /** Returns the last valid version, and reads the files at most once a second. */
  current(): Access {
    if (performance.now() - this.#readAt < 1000) {
      return this.#last;
    }
    this.#readAt = performance.now();
    try {
      const next = readAccess(this.#settings);
      if (!next.tls !== !this.#last.tls) {
        throw invalid("credentials file: a change between TLS and plain text needs a restart");
      }
      this.#last = next;
      this.#lastProblem = "";
    } catch (error) {
      if (messageOf(error) !== this.#lastProblem) {
        this.#lastProblem = messageOf(error);
        this.#settings.logger.warn(`quorate: using the previous credentials: ${this.#lastProblem}`);
      }
    }
    return this.#last;
  }
}

function readAccess(settings: Settings): Access {
  const file = settings.credentials ? readCredentials(settings.credentials) : undefined;
  const given = settings.tokenFile ? readText("token file", settings.tokenFile) : settings.token || file?.token;
  const token = given?.trim() ?? "";
  if (given !== undefined && !/^[!-~]+$/.test(token)) {
    throw invalid("token: it is empty, or contains a space or another character that no token has");
  }
  const listed = file?.endpoints.join(",") ?? "";
  const needsTls = Boolean(settings.tls || settings.caFile || settings.certFile || file?.ca || /https:/i.test(listed));
  const { endpoints, usesTls } = parseEndpoints(settings.endpoints || listed || DEV_ENDPOINTS, needsTls);
  return usesTls
    ? { endpoints, token, tls: readTls(settings, file), serverName: file?.server_name }
    : { endpoints, token };
}

function readCredentials(path: string): CredentialsFile {
  const text = readText("credentials file", path);
  const isText = (value: unknown): boolean => typeof value === "string";
  try {
    const file = JSON.parse(text);
    const fields = [file.endpoints[0], ...file.endpoints, file.token, file.ca ?? "", file.server_name ?? ""];
    if (Array.isArray(file.endpoints) && fields.every(isText)) {
      return file;
    }
  } catch {
    // The message of the parser would quote the token.
  }
  const advice = "`quorate token create --credentials FILE` writes a valid file";
  throw invalid(`credentials file ${path}: it is not JSON in UTF-8 with endpoints and a token; ${advice}`);
}

function readTls(settings: Settings, file: CredentialsFile | undefined): SecureContextOptions {
  const ca = file?.ca || (settings.caFile ? readText("CA file", settings.caFile) : undefined);
  try {
    if (ca !== undefined) {
      new X509Certificate(ca);
    }
  } catch {
    throw invalid("CA: the credentials file or the CA file has no valid certificate in PEM");
  }
  if (!settings.certFile) {
    return { ca };
  }
  const cert = readText("client certificate", settings.certFile);
  const key = readText("client key", settings.keyFile);
  try {
    createSecureContext({ cert, key });
  } catch (error) {
    throw invalid(`client certificate: ${messageOf(error)}`);
  }
  return { ca, cert, key };
}

function readText(setting: string, path: string): string {
  try {
    return new TextDecoder().decode(readFileSync(path));
  } catch (error) {
    throw invalid(`${setting}: ${messageOf(error)}`);
  }
}

/** Returns the addresses with their ports. Its errors do not repeat the text, which could be a token. */
function parseEndpoints(text: string, needsTls: boolean): { endpoints: string[]; usesTls: boolean } {
  const help = 'endpoints: give addresses, such as "10.0.0.1:7300,10.0.0.2:7300"';
  const schemes = new Set(needsTls ? ["https"] : []);
  const endpoints = (String(text).match(/[^\s,]+/g) ?? []).map((word) => {
    const [, scheme = "", host = "", port = "7300"] = ENDPOINT.exec(isIPv6(word) ? `[${word}]` : word) ?? [];
    if (/^\d*$/.test(host) || Number(port) < 1 || Number(port) > 65535) {
      throw invalid(help);
    }
    schemes.add(scheme.toLowerCase());
    return `${host}:${port}`;
  });
  if (endpoints.length === 0) {
    throw invalid(help);
  }
  if (schemes.has("https") && schemes.has("http")) {
    throw invalid("endpoints: write https:// instead of http://, because other settings require TLS");
  }
  return { endpoints, usesTls: schemes.has("https") };
}
