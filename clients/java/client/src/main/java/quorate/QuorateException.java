package quorate;

import io.grpc.Metadata;
import io.grpc.Status;
import java.util.Objects;
import java.util.Set;

/** A failure with a stable reason. */
public final class QuorateException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final Metadata.Key<String> REASON =
            Metadata.Key.of("quorate-reason", Metadata.ASCII_STRING_MARSHALLER);
    /** The reasons for which another member may succeed where this one has failed. */
    private static final Set<String> OTHER_MEMBER = Set.of(
            "UNAVAILABLE NO_LEADER NO_QUORUM NOT_READY STOPPING REMOVED DEADLINE_EXCEEDED OUTCOME_UNKNOWN".split(" "));

    private final String reason;

    QuorateException(String reason, String message) {
        super(message);
        this.reason = reason;
    }

    /** Returns a word from the manual's table of errors, or UNAVAILABLE, NO_INSTANCE, INTERRUPTED or CLOSED. */
    public String reason() {
        return reason;
    }

    boolean is(String other) {
        return reason.equals(other);
    }

    boolean needsOtherMember() {
        return OTHER_MEMBER.contains(reason);
    }

    boolean isTemporary() {
        return needsOtherMember() || is("OVERLOADED") || is("IDLE");
    }

    /** Returns the error for a caller when the attempts have ended. */
    QuorateException toFinal() {
        return isTemporary() ? unavailable(getMessage()) : new QuorateException(reason, getMessage());
    }

    /** Converts the result of a gRPC call. Without a reason, it comes from the connection or from a proxy. */
    static QuorateException of(Status status, Metadata trailers) {
        String fallback = switch (status.getCode()) {
            case UNAUTHENTICATED, PERMISSION_DENIED -> status.getCode().name();
            case OUT_OF_RANGE -> "REQUEST_TOO_LARGE";
            default -> "UNAVAILABLE";
        };
        String reason = Objects.requireNonNullElse(trailers == null ? null : trailers.get(REASON), fallback);
        // Netty describes its pipeline in further lines.
        StringBuilder message = new StringBuilder(
                Objects.toString(status.getDescription(), reason).split("\n", 2)[0]);
        for (Throwable cause = status.getCause(); cause != null; cause = cause.getCause()) {
            message.append(": ").append(cause.getMessage());
        }
        return new QuorateException(reason, message.toString());
    }

    /** Describes a bad setting. Hides a token that was given in place of another value. */
    static QuorateException invalid(String message) {
        return new QuorateException("INVALID_ARGUMENT", message.replaceAll("qrt_\\w+", "qrt_..."));
    }

    static QuorateException unavailable(String cause) {
        return new QuorateException("UNAVAILABLE", "no member responded in time: " + cause);
    }

    static QuorateException closed() {
        return new QuorateException("CLOSED", "the client or the watch is closed");
    }

    static QuorateException interrupted() {
        Thread.currentThread().interrupt();
        return new QuorateException("INTERRUPTED", "the thread was interrupted; a write may have taken effect");
    }

    static QuorateException noInstance(String service) {
        String message = "no instance of %s can be called now: `quorate resolve %<s --explain` shows why";
        return new QuorateException("NO_INSTANCE", message.formatted(service));
    }
}
