import { type ServiceError, status } from "@grpc/grpc-js";

/** The reasons for which another member may succeed where this one has failed. */
const OTHER_MEMBER = new Set([
  "UNAVAILABLE",
  "NO_LEADER",
  "NO_QUORUM",
  "NOT_READY",
  "STOPPING",
  "REMOVED",
  "DEADLINE_EXCEEDED",
  "OUTCOME_UNKNOWN",
]);

const REASON_BY_CODE = new Map([
  [status.UNAUTHENTICATED, "UNAUTHENTICATED"],
  [status.PERMISSION_DENIED, "PERMISSION_DENIED"],
  [status.OUT_OF_RANGE, "REQUEST_TOO_LARGE"],
]);

/** A failure with a stable reason. */
export class QuorateError extends Error {
  override readonly name = "QuorateError";
  /** A word from the manual's table of errors, or `UNAVAILABLE`, `NO_INSTANCE`, `NOT_PROPAGATED` or `CLOSED`. */
  readonly reason: string;

  constructor(reason: string, message: string) {
    super(message);
    this.reason = reason;
  }
}

export function hasReason(error: unknown, ...reasons: string[]): boolean {
  return error instanceof QuorateError && reasons.includes(error.reason);
}

export function needsOtherMember(error: QuorateError): boolean {
  return OTHER_MEMBER.has(error.reason);
}

export function isTemporary(error: QuorateError): boolean {
  return needsOtherMember(error) || hasReason(error, "OVERLOADED", "IDLE");
}

/** Returns the error for a caller when the attempts have ended. */
export function finalError(last: QuorateError | undefined): QuorateError {
  if (last && !isTemporary(last)) {
    return new QuorateError(last.reason, last.message);
  }
  return new QuorateError("UNAVAILABLE", `no member responded in time${last ? `: ${last.message}` : ""}`);
}

/** Converts the result of a gRPC call. Without a reason, it comes from the connection or from a proxy. */
export function fromStatus({ code, details, metadata }: Omit<ServiceError, keyof Error>): QuorateError {
  const reason = metadata.get("quorate-reason")[0]?.toString() ?? REASON_BY_CODE.get(code) ?? "UNAVAILABLE";
  return new QuorateError(reason, details);
}

/** Describes a bad setting. Hides a token that was given in place of another value. */
export function invalid(message: string): QuorateError {
  return new QuorateError("INVALID_ARGUMENT", message.replaceAll(/qrt_\w+/g, "qrt_…"));
}

export function closed(): QuorateError {
  return new QuorateError("CLOSED", "the client or the watch is closed");
}

export function noInstance(service: string): QuorateError {
  const advice = `\`quorate resolve ${service} --explain\` shows why`;
  return new QuorateError("NO_INSTANCE", `no instance of ${service} can be called now: ${advice}`);
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
