package dev.lockstep.metrics;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The files of the status page: static resources in `page/`, and the JSON that they poll.
/// Thread-safe.
record StatusPage(ServerState server) {
    private static final Pattern RESOURCE = Pattern.compile("/[a-z]+\\.(html|css|js|svg)");
    private static final Map<String, String> TYPES =
            Map.of("html", "text/html", "css", "text/css", "js", "text/javascript", "svg", "image/svg+xml");
    private static final Path HOST_NAME = Path.of("/proc/sys/kernel/hostname");
    private static final int EVENTS_SHOWN = 30;
    private static final int TIMELINE_BARS = 60;

    /// The content of a file.
    ///
    /// @param type the media type, without a character set
    record Content(String type, String text) {}

    /// Returns the file at a URL, or null if there is none.
    @Nullable
    Content get(URI url) throws IOException, InterruptedException {
        String path = url.getPath();
        return switch (path) {
            case "/" -> resource("/index.html");
            case "/status.json" -> json(status());
            case "/drivers.json" -> json(drivers());
            case "/history.json" -> json(history(url));
            case "/details.json" -> json(details(url));
            case "/events.json" -> json(events(url));
            case "/usage.json" ->
                json(Json.object().set("usage", server.monitor().execute("query-cluster-usage", Json.object())));
            default -> resource(path);
        };
    }

    private static Content json(JsonNode value) {
        return new Content("application/json", Json.text(value));
    }

    private static @Nullable Content resource(String path) throws IOException {
        Matcher name = RESOURCE.matcher(path);
        try (InputStream file = name.matches() ? StatusPage.class.getResourceAsStream("page" + path) : null) {
            return file == null
                    ? null
                    : new Content(
                            TYPES.getOrDefault(name.group(1), "text/plain"),
                            new String(file.readAllBytes(), StandardCharsets.UTF_8));
        }
    }

    private ObjectNode status() throws IOException, InterruptedException {
        ObjectNode status = Json.object();
        List<JsonNode> clusters = server.list(ClusterMetrics.QUERY);
        server.failures(clusters).forEach(status.putArray("failures")::add);
        ArrayNode exports = status.putArray("exports");
        // The status of a cluster has the rates of all hosts.
        for (JsonNode export : clusters.isEmpty() ? server.exports() : List.<JsonNode>of()) {
            exports.add(((ObjectNode) export).retain("device", "stats"));
        }
        // Rates are computed from the monotonic clock.
        status.put("clockMs", TimeUnit.NANOSECONDS.toMillis(System.nanoTime()));
        status.put("timeMs", Instant.now().toEpochMilli());
        status.putArray("jobs").addAll(server.list("query-jobs"));
        // An event for each checkpoint would soon displace the state changes.
        List<JsonNode> events = server.list("query-recent-events").stream()
                .filter(event -> !event.path("event").asString().equals("COLO_EPOCH"))
                .toList();
        status.putArray("events").addAll(events.subList(Math.max(0, events.size() - EVENTS_SHOWN), events.size()));
        server.list("x-debug-query-block-graph").forEach(graph -> status.set("graph", graph));
        for (JsonNode pair : server.list("colo-status")) {
            status.put("hostName", Files.readString(HOST_NAME).strip()).set("pair", pair);
        }
        clusters.forEach(cluster -> status.set("cluster", cluster));
        server.list("query-agent").forEach(agent -> status.set("agent", agent));
        if (server.has("hub-status")) {
            status.putArray("timelines")
                    .addAll(server.list("hub-timeline", Json.object().put("buckets", TIMELINE_BARS)));
            status.putArray("machines").addAll(server.list("hub-status"));
        }
        return status;
    }

    /// Returns the newest events of a cluster, or of its `host`, `volume` or `guest`.
    private JsonNode events(URI url) throws IOException, InterruptedException {
        ObjectNode arguments = Json.object().put("limit", EVENTS_SHOWN);
        for (String filter : List.of("host", "volume", "guest")) {
            parameters(url, filter).forEach(name -> arguments.put(filter, name));
        }
        return server.monitor().execute("cluster-events", arguments);
    }

    /// Returns the I/O history of a cluster for the parameter `span`. Each `volume` and a `host` narrow it.
    private JsonNode history(URI url) throws IOException, InterruptedException {
        ObjectNode arguments = Json.object();
        parameters(url, "volume").forEach(arguments.putArray("volumes")::add);
        parameters(url, "host").forEach(name -> arguments.put("host", name));
        for (String span : parameters(url, "span")) {
            if (!span.matches("[0-9]{1,9}")) {
                throw new IOException("the span must be a number of seconds");
            }
            arguments.put("span", Long.parseLong(span));
        }
        return server.monitor().execute("query-io-history", arguments);
    }

    /// Returns the used space of each `volume`, and the snapshots of the `guest` or else of the volumes.
    private JsonNode details(URI url) throws IOException, InterruptedException {
        ObjectNode details = Json.object();
        ObjectNode usage = details.putObject("usage");
        List<String> volumes = parameters(url, "volume");
        for (String volume : volumes) {
            usage.set(
                    volume,
                    server.monitor().execute("query-volume-usage", Json.object().put("name", volume)));
        }
        List<String> guests = parameters(url, "guest");
        ArrayNode snapshots = details.putArray("snapshots");
        for (String name : guests.isEmpty() ? volumes : guests) {
            snapshots.addAll(
                    server.list("snapshot-list", Json.object().put("name", name).put("guest", !guests.isEmpty())));
        }
        return details;
    }

    /// Returns the different values of a parameter in a URL's query.
    private static List<String> parameters(URI url, String name) {
        return Stream.ofNullable(url.getRawQuery())
                .flatMap(query -> Stream.of(query.split("&", -1)))
                .filter(parameter -> parameter.startsWith(name + "="))
                .map(parameter -> URLDecoder.decode(parameter.substring(name.length() + 1), StandardCharsets.UTF_8))
                .distinct()
                .toList();
    }

    /// Returns the driver of each node. File names and options are left out: they may contain
    /// credentials.
    private ObjectNode drivers() throws IOException, InterruptedException {
        ObjectNode drivers = Json.object();
        for (JsonNode node :
                server.list("query-named-block-nodes", Json.object().put("flat", true))) {
            drivers.set(node.path("node-name").asString(), node.path("drv"));
        }
        return drivers;
    }
}
