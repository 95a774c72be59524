package dev.lockstep.colo.arbiter;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Base64;
import java.util.List;

/// A client of an etcd cluster: version 3 of its API, as its gateway speaks it in JSON.
final class Etcd implements AutoCloseable {
    /// A member that takes longer is passed over: the others may have a leader.
    private static final Duration PATIENCE = Duration.ofSeconds(1);

    private static final int OK = 200;

    private final List<URI> members;
    private final ArbiterOptions options;

    /// What proves to the members that the user has logged in; empty before that.
    private volatile String token = "";

    private volatile HttpClient http;

    /// The member that answered last.
    private volatile int preferred;

    /// A client that connects when it is asked something.
    Etcd(ArbiterOptions options) throws IOException {
        this.options = options;
        String scheme = options.certificates() == null ? "http://" : "https://";
        this.members = options.members().stream()
                .map(member -> URI.create(scheme + member))
                .toList();
        this.http = connect();
    }

    private HttpClient connect() throws IOException {
        HttpClient.Builder builder =
                HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).connectTimeout(PATIENCE);
        Path certificates = options.certificates();
        return certificates == null
                ? builder.build()
                : builder.sslContext(TlsCredentials.context(certificates)).build();
    }

    /// Calls a method by its path, of one member after the other until one answers. An earlier one
    /// may have done it all the same.
    JsonNode call(String method, ObjectNode request) throws IOException, InterruptedException {
        int first = preferred;
        IOException failure = new IOException("no member");
        for (int tried = 0; tried < members.size(); tried++) {
            int index = (first + tried) % members.size();
            try {
                JsonNode answer = call(members.get(index), method, request);
                preferred = index;
                return answer;
            } catch (IOException e) {
                failure = e;
            }
        }
        if (options.certificates() != null) {
            // They may have been renewed.
            http.shutdown();
            http = connect();
        }
        String reason = failure.getMessage() == null ? failure.toString() : failure.getMessage();
        throw new IOException(
                "etcd at %s does not answer: %s".formatted(members.get(first).getAuthority(), reason), failure);
    }

    /// Who has not logged in yet, or too long ago, is refused.
    private JsonNode call(URI member, String method, ObjectNode request) throws IOException, InterruptedException {
        HttpResponse<String> answer = post(member, method, request);
        Path password = options.password();
        if (answer.statusCode() != OK && password != null) {
            ObjectNode login = Json.object()
                    .put("name", options.user())
                    .put("password", TextFile.strip(TextFile.read(password).text()));
            token = "";
            token = body(post(member, "auth/authenticate", login)).path("token").asText();
            answer = post(member, method, request);
        }
        return body(answer);
    }

    private HttpResponse<String> post(URI member, String method, ObjectNode request)
            throws IOException, InterruptedException {
        HttpRequest.Builder builder = HttpRequest.newBuilder(member.resolve("/v3/" + method))
                .timeout(PATIENCE)
                .POST(HttpRequest.BodyPublishers.ofString(Json.text(request)));
        if (!token.isEmpty()) {
            builder.header("Authorization", token);
        }
        return http.send(builder.build(), BodyHandlers.ofString());
    }

    private static JsonNode body(HttpResponse<String> answer) throws IOException {
        if (answer.statusCode() == OK) {
            return Json.parse(answer.body());
        }
        String text = answer.body().strip();
        throw new IOException(
                text.startsWith("{")
                        ? Json.parse(text).path("message").asText("HTTP status " + answer.statusCode())
                        : text);
    }

    /// Keys and values travel in this form.
    static String encode(String text) {
        return Base64.getEncoder().encodeToString(text.getBytes(StandardCharsets.UTF_8));
    }

    static String decode(String base64) {
        return new String(Base64.getDecoder().decode(base64), StandardCharsets.UTF_8);
    }

    @Override
    public void close() {
        http.shutdownNow();
    }
}
