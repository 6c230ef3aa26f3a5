package quorate;

import io.grpc.CallCredentials;
import io.grpc.Metadata;
import java.util.concurrent.Executor;

/** Reads the files again while the client runs, so that tokens and CAs can be replaced. Adds the token to calls. */
final class AccessSource extends CallCredentials {
    private static final Metadata.Key<String> TOKEN =
            Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    private static final Metadata.Key<String> CLIENT_ID =
            Metadata.Key.of("quorate-client-id", Metadata.ASCII_STRING_MARSHALLER);

    private final Options options;
    private Access last;
    private long readAt = Members.now();
    private String lastProblem = "";

    AccessSource(Options options) {
        this.options = options;
        last = Access.read(options);
    }

    /** Returns the last valid version, and reads the files at most once a second. */
    synchronized Access current() {
        if (Members.now() - readAt < 1000) {
            return last;
        }
        readAt = Members.now();
        try {
            Access next = Access.read(options);
            Options.require(
                    next.usesTls() == last.usesTls(),
                    "credentials file: a change between TLS and plain text needs a restart");
            last = next;
            lastProblem = "";
        } catch (QuorateException error) {
            if (!error.getMessage().equals(lastProblem)) {
                Members.warn("using the previous credentials", error);
            }
            lastProblem = error.getMessage();
        }
        return last;
    }

    @Override
    public void applyRequestMetadata(RequestInfo request, Executor executor, MetadataApplier applier) {
        Metadata headers = new Metadata();
        String token = current().token();
        if (!token.isEmpty()) {
            headers.put(TOKEN, "Bearer " + token);
        }
        if (!options.clientId.isEmpty()) {
            headers.put(CLIENT_ID, options.clientId);
        }
        applier.apply(headers);
    }
}
