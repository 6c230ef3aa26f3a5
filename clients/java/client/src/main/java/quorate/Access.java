package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;
import static quorate.Options.firstOf;
import static quorate.Options.require;

import com.google.gson.Gson;
import com.google.gson.JsonParseException;
import com.google.gson.annotations.SerializedName;
import io.grpc.ChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.TlsChannelCredentials;
import java.io.ByteArrayInputStream;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** What the options and their files say about the cluster at one time. */
record Access(List<String> endpoints, String token, ChannelCredentials transport, String serverName) {
    private static final String DEV_ENDPOINTS = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303";
    /** A token is longer than a label of a host name, so a misplaced one does not reach the name server. */
    private static final Pattern ENDPOINT = Pattern.compile(
            "(?:(https?)://)?(\\[[\\da-f:.]+]|(?!\\d+(?::|$))(?:[\\w-]{1,63}\\.)*[\\w-]{1,63}\\.?)(?::(\\d{1,5}))?/?");

    private record CredentialsFile(
            List<String> endpoints,
            String token,
            String ca,
            @SerializedName("server_name") String serverName) {}

    boolean usesTls() {
        return transport instanceof TlsChannelCredentials;
    }

    static Access read(Options options) {
        CredentialsFile file = options.credentials.isEmpty()
                ? new CredentialsFile(List.of(), "", "", "")
                : readCredentials(options.credentials);
        boolean hasTokenFile = !options.tokenFile.isEmpty();
        String token = hasTokenFile ? readText("token file", options.tokenFile) : firstOf(options.token, file.token);
        require(
                token.strip().matches("[!-~]+") || (token.isEmpty() && !hasTokenFile),
                "token: it is empty, or contains a space or another character that no token has");

        String listed = String.join(",", file.endpoints);
        Set<String> schemes = new HashSet<>();
        if (options.tls || !firstOf(options.caFile, options.certFile, file.ca).isEmpty() || listed.contains("https:")) {
            schemes.add("https");
        }
        List<String> endpoints = parseEndpoints(firstOf(options.endpoints, listed, DEV_ENDPOINTS), schemes);
        if (!schemes.contains("https")) {
            return new Access(endpoints, token.strip(), InsecureChannelCredentials.create(), "");
        }
        require(!schemes.contains("http"), "endpoints: write https:// instead of http://, because TLS is required");
        return new Access(endpoints, token.strip(), readTls(options, file), firstOf(file.serverName));
    }

    private static CredentialsFile readCredentials(String path) {
        String problem = "credentials file " + path + ": it is not JSON in UTF-8 with endpoints and a token; "
                + "`quorate token create --credentials FILE` writes a valid file";
        try {
            CredentialsFile file = new Gson().fromJson(readText("credentials file", path), CredentialsFile.class);
            require(file != null && file.endpoints != null && !file.endpoints.isEmpty(), problem);
            require(!firstOf(file.token).isEmpty(), problem);
            return file;
        } catch (JsonParseException error) {
            throw QuorateException.invalid(problem);
        }
    }

    private static ChannelCredentials readTls(Options options, CredentialsFile file) {
        TlsChannelCredentials.Builder tls = TlsChannelCredentials.newBuilder();
        String problem = "CA: the credentials file or the CA file has no valid certificate in PEM";
        try {
            if (!firstOf(file.ca, options.caFile).isEmpty()) {
                String authorities = firstOf(file.ca).isEmpty() ? readText("CA file", options.caFile) : file.ca;
                CertificateFactory.getInstance("X.509").generateCertificate(bytesOf(authorities));
                tls.trustManager(bytesOf(authorities));
            }
            if (!options.certFile.isEmpty()) {
                String key = readText("client key", options.keyFile);
                tls.keyManager(bytesOf(readText("client certificate", options.certFile)), bytesOf(key));
            }
        } catch (CertificateException | IOException error) {
            throw QuorateException.invalid(problem);
        }
        return tls.build();
    }

    private static InputStream bytesOf(String text) {
        return new ByteArrayInputStream(text.getBytes(UTF_8));
    }

    private static String readText(String setting, String path) {
        try (InputStream file = new FileInputStream(path)) {
            return new String(file.readAllBytes(), UTF_8).replaceFirst("^\\x{FEFF}", "");
        } catch (IOException error) {
            throw QuorateException.invalid(setting + ": " + error.getMessage());
        }
    }

    /** Returns the addresses, and adds their schemes. Its errors do not repeat the text, which could be a token. */
    private static List<String> parseEndpoints(String text, Set<String> schemes) {
        String help = "endpoints: give addresses, such as \"10.0.0.1:7300,10.0.0.2:7300\"";
        List<String> addresses = new ArrayList<>();
        for (String word :
                text.toLowerCase(Locale.ROOT).replace(',', ' ').strip().split("\\s+")) {
            Matcher parts = ENDPOINT.matcher(word.matches("[\\da-f]*(:[\\da-f.]*){2,}") ? "[" + word + "]" : word);
            require(parts.matches(), help);
            int port = Integer.parseInt(firstOf(parts.group(3), "7300"));
            require(port >= 1 && port <= 65_535, help);
            schemes.add(parts.group(1));
            addresses.add(parts.group(2) + ":" + port);
        }
        return addresses;
    }
}
