import { isIP } from "node:net";
import { checkServerIdentity, createSecureContext } from "node:tls";
import {
  create,
  type DescMessage,
  type DescMethod,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { Client, type ClientDuplexStream, credentials, type Metadata, type VerifyOptions } from "@grpc/grpc-js";
import type { Access } from "./access.js";
import { fromStatus, invalid, messageOf } from "./errors.js";

/** A method of a generated service, such as `Registry.method.resolve`. */
export type Method<Input extends DescMessage, Output extends DescMessage> = DescMethod & {
  input: Input;
  output: Output;
};

/** The channel to one member. */
export class Connection {
  readonly address: string;
  readonly #client: Client;
  readonly #calls = new Set<{ cancel(): void }>();

  constructor(address: string, { tls, serverName }: Access) {
    this.address = address;
    const name = serverName || hostOf(address);
    const verify: VerifyOptions = { checkServerIdentity: (_, certificate) => checkServerIdentity(name, certificate) };
    const transport = tls
      ? credentials.createFromSecureContext(createSecureContext(tls), verify)
      : credentials.createInsecure();
    this.#client = new Client(`dns:${address}`, transport, {
      // A shared pool would keep the connection open, and with it the back-off after a failure.
      "grpc.use_local_subchannel_pool": 1,
      "grpc.service_config_disable_resolution": 1,
      "grpc.enable_http_proxy": 0,
      "grpc.enable_channelz": 0,
      "grpc.enable_retries": 0,
      // gRPC would send an IP address as the name of the server, which Node.js refuses. `verify` checks the address.
      "grpc.ssl_target_name_override": isIP(name) ? "member.invalid" : name,
    });
  }

  /** Sends one attempt of a request. */
  unary<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
    headers: Metadata,
    timeoutMs: number,
  ): Promise<MessageShape<Output>> {
    const bytes = encode(method.input, request);
    return new Promise((resolve, reject) => {
      const call = this.#client.makeUnaryRequest(
        pathOf(method),
        (encoded: Buffer) => encoded,
        (received) => fromBinary<Output>(method.output, received),
        bytes,
        headers,
        { deadline: Date.now() + timeoutMs },
        (error, response) => {
          this.#calls.delete(call);
          return error ? reject(fromStatus(error)) : resolve(response as MessageShape<Output>);
        },
      );
      this.#calls.add(call);
    });
  }

  stream<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    headers: Metadata,
  ): ClientDuplexStream<MessageInitShape<Input>, MessageShape<Output>> {
    const call = this.#client.makeBidiStreamRequest(
      pathOf(method),
      (request: MessageInitShape<Input>) => encode(method.input, request),
      (received) => fromBinary<Output>(method.output, received),
      headers,
    );
    this.#calls.add(call);
    return call.on("status", () => this.#calls.delete(call));
  }

  /** Also ends the running calls, which a member that hangs would never do. */
  close(): void {
    for (const call of this.#calls) {
      call.cancel();
    }
    this.#client.close();
  }
}

/** Returns the host of `HOST:PORT`, without brackets. */
export function hostOf(address: string): string {
  return address.replaceAll(/[[\]]|:\d+$/g, "");
}

function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

export function encode<Input extends DescMessage>(schema: Input, request: MessageInitShape<Input>): Buffer {
  try {
    return Buffer.from(toBinary(schema, create(schema, request)));
  } catch (error) {
    throw invalid(messageOf(error));
  }
}
