package quorate;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;

/**
 * The settings of a client. One that is null or empty has the value of its environment variable. Without any of them,
 * the client uses the cluster of {@code quorate dev}.
 */
public final class Options {
    String credentials;
    String endpoints;
    String token;
    String tokenFile;
    boolean tls;
    String caFile;
    String certFile;
    String keyFile;
    String namespace;
    String clientId;
    String preferZone;
    String preferRegion;
    boolean discovery = true;
    Duration timeout = Duration.ofSeconds(10);

    /** Sets the path of a credentials file ({@code QUORATE_CREDENTIALS}). The client follows its changes. */
    public Options credentials(String path) {
        credentials = path;
        return this;
    }

    /** Sets addresses of members, separated by commas ({@code QUORATE_ENDPOINTS}). https:// turns on TLS. */
    public Options endpoints(String endpoints) {
        this.endpoints = endpoints;
        return this;
    }

    /** Replaces the token of the credentials ({@code QUORATE_TOKEN}). */
    public Options token(String token) {
        this.token = token;
        return this;
    }

    /** Sets a file with such a token ({@code QUORATE_TOKEN_FILE}). */
    public Options tokenFile(String path) {
        tokenFile = path;
        return this;
    }

    /** Turns on TLS with the CAs in this file ({@code QUORATE_TLS_CA_FILE}), unless the credentials have CAs. */
    public Options caFile(String path) {
        caFile = path;
        return this;
    }

    /** Turns on mTLS ({@code QUORATE_CLIENT_CERT_FILE}, {@code QUORATE_CLIENT_KEY_FILE}). The key is in PKCS #8. */
    public Options clientCertificate(String certFile, String keyFile) {
        this.certFile = certFile;
        this.keyFile = keyFile;
        return this;
    }

    /** Sets the namespace of the services and keys ({@code QUORATE_NAMESPACE}). */
    public Options namespace(String namespace) {
        this.namespace = namespace;
        return this;
    }

    /** Names this program among the callers of a service, and in the output of a drain. */
    public Options clientId(String clientId) {
        this.clientId = clientId;
        return this;
    }

    /** Keeps weighted picks and calls in this zone while it has instances, and otherwise in the region, if given. */
    public Options prefer(String zone, String region) {
        preferZone = zone;
        preferRegion = region;
        return this;
    }

    /** With false, limits the client to its endpoints, such as a load balancer. */
    public Options discovery(boolean discovery) {
        this.discovery = discovery;
        return this;
    }

    /** Limits each request with all its attempts. The default is 10 seconds. */
    public Options timeout(Duration timeout) {
        this.timeout = timeout;
        return this;
    }

    /** Returns a copy with the values of the environment, in which no field is null. */
    Options complete() {
        boolean hasToken = !firstOf(credentials, token, tokenFile).isEmpty();
        Options all = new Options()
                .credentials(firstOf(credentials, variable("CREDENTIALS")))
                .endpoints(firstOf(endpoints, variable("ENDPOINTS")))
                .token(firstOf(hasToken ? token : variable("TOKEN")))
                .tokenFile(firstOf(hasToken ? tokenFile : variable("TOKEN_FILE")))
                .caFile(firstOf(caFile, variable("TLS_CA_FILE")))
                .clientCertificate(
                        firstOf(certFile, variable("CLIENT_CERT_FILE")), firstOf(keyFile, variable("CLIENT_KEY_FILE")))
                .namespace(firstOf(namespace, variable("NAMESPACE")))
                .clientId(firstOf(clientId))
                .prefer(firstOf(preferZone), firstOf(preferRegion))
                .discovery(discovery)
                .timeout(timeout);
        all.tls = variable("TLS").equals("true");
        require(
                List.of("true", "false", "").contains(variable("TLS")),
                "environment variable QUORATE_TLS: write true or false");
        require(all.token.isEmpty() || all.tokenFile.isEmpty(), "token: a token file is set as well; set only one");
        require(all.certFile.isEmpty() == all.keyFile.isEmpty(), "client certificate: give its file and the key file");
        require(all.clientId.matches("[!-~]{0,64}"), "client id: give at most 64 ASCII characters without spaces");
        require(timeout.toMillis() > 0, "timeout: give a duration above 0");
        return all;
    }

    static void require(boolean holds, String problem) {
        if (!holds) {
            throw QuorateException.invalid(problem);
        }
    }

    /** Returns the first value that is neither null nor empty, or else the empty text. */
    static String firstOf(String... values) {
        return Arrays.stream(values)
                .filter(value -> value != null && !value.isEmpty())
                .findFirst()
                .orElse("");
    }

    private static String variable(String name) {
        return firstOf(System.getenv("QUORATE_" + name));
    }
}
