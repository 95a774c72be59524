package dev.lockstep.backup.s3;

import com.github.davidmoten.aws.lw.client.xml.XmlElement;
import com.github.davidmoten.aws.lw.client.xml.builder.Xml;
import dev.lockstep.backup.s3.S3Transport.Request;
import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.format.DateTimeParseException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.SSLHandshakeException;
import org.jspecify.annotations.Nullable;

/// The operations on one bucket. Thread-safe.
///
/// A request that is throttled, fails on the server or loses its reply is repeated with exponential backoff. Every
/// write is conditional and carries a random ID, by which a repeated write recognizes its own first attempt. An
/// interrupt ends an operation with an [InterruptedIOException], and stays set.
///
/// @hidden
public final class Bucket {
    private static final int ATTEMPTS = 11;

    /// The attempts before the server has ever replied, when a wrong endpoint is the likely cause.
    private static final int FIRST_ATTEMPTS = 3;

    private static final long BACKOFF_MILLIS = 50;
    private static final long BACKOFF_MILLIS_MAX = 20_000;
    private static final int LISTED_MAX = 1_000_000;
    private static final String WRITE_ID = "x-amz-meta-write-id";
    private static final Set<Integer> TRANSIENT_STATUS = Set.of(408, 429, 500, 502, 503, 504);
    private static final Set<String> TRANSIENT_CODES = Set.of(
            "RequestTimeout",
            "SlowDown",
            "InternalError",
            "OperationAborted",
            "ConditionalRequestConflict",
            "IncompleteBody");

    private final S3Settings settings;
    private final String name;
    private final S3Transport transport;
    private volatile boolean reached;

    /// The metadata of an object.
    ///
    /// @param writeId the ID of the write that created it, or an empty string
    /// @param age the time since that write, by the server's clock
    public record Stat(long bytes, String etag, String writeId, Duration age) {}

    /// An object with its contents.
    @SuppressWarnings("ArrayRecordComponent")
    public record Contents(byte[] bytes, String etag) {}

    public Bucket(S3Settings settings, String name) throws IOException {
        this.settings = settings;
        this.name = name;
        transport = new S3Transport(settings, name);
    }

    public String describe(String key) {
        return "s3://%s/%s".formatted(name, key);
    }

    /// Returns a whole object, or null if it does not exist.
    public @Nullable Contents get(String key) throws IOException {
        Reply reply = send("read", new Request("GET", key, Map.of(), Map.of(), Payload.EMPTY), 404);
        return reply.status() == 404 ? null : new Contents(reply.body(), reply.header("ETag"));
    }

    /// Returns a range of an object, which must still have this ETag.
    public byte[] read(String key, String etag, long offset, int length) throws IOException {
        Map<String, String> headers =
                Map.of("Range", "bytes=%s-%s".formatted(offset, offset + length - 1), "If-Match", etag);
        Reply reply = send("read", new Request("GET", key, Map.of(), headers, Payload.EMPTY), 404, 412);
        if (reply.status() >= 400) {
            throw new IOException(
                    "cannot read %s: it has been deleted or replaced. Pin a backup to protect it from prune"
                            .formatted(describe(key)));
        }
        if (reply.body().length != length
                || (offset > 0 && !reply.header("Content-Range").startsWith("bytes " + offset + "-"))) {
            throw new IOException(
                    "cannot read %s: the server returned another range than was requested".formatted(describe(key)));
        }
        return reply.body();
    }

    /// Returns an object's metadata, or null if it does not exist.
    public @Nullable Stat stat(String key) throws IOException {
        Reply reply = send("read", new Request("HEAD", key, Map.of(), Map.of(), Payload.EMPTY), 404);
        try {
            return reply.status() == 404
                    ? null
                    : new Stat(
                            Long.parseLong(reply.header("Content-Length")),
                            reply.header("ETag"),
                            reply.header(WRITE_ID),
                            Duration.between(time(reply, "Last-Modified"), time(reply, "Date")));
        } catch (NumberFormatException | DateTimeParseException e) {
            throw new IOException(
                    "cannot read %s: the server reports no valid length or time".formatted(describe(key)), e);
        }
    }

    private static ZonedDateTime time(Reply reply, String header) {
        return ZonedDateTime.parse(reply.header(header), DateTimeFormatter.RFC_1123_DATE_TIME);
    }

    /// Writes an object if it is unchanged. Repeating the call with the same arguments returns the same result.
    ///
    /// @param etag the ETag that it must have; null if it must not exist
    /// @return the new ETag, or null if the condition does not hold
    public @Nullable String put(String key, Payload payload, @Nullable String etag, String writeId) throws IOException {
        Map<String, String> headers = etag == null
                ? Map.of("If-None-Match", "*", WRITE_ID, writeId)
                : Map.of("If-Match", etag, WRITE_ID, writeId);
        Reply reply = send("write", new Request("PUT", key, Map.of(), headers, payload), 404, 412);
        return reply.status() < 400 ? reply.header("ETag") : etagIfWritten(key, writeId);
    }

    private @Nullable String etagIfWritten(String key, String writeId) throws IOException {
        Stat stat = stat(key);
        return stat != null && stat.writeId().equals(writeId) ? stat.etag() : null;
    }

    public void delete(String key) throws IOException {
        Reply _ = send("delete", new Request("DELETE", key, Map.of(), Map.of(), Payload.EMPTY), 404);
    }

    /// Returns the names directly below a prefix, without it. The name of a further prefix ends in a slash.
    public List<String> list(String prefix) throws IOException {
        List<String> names = new ArrayList<>();
        for (XmlElement entry : pages(
                Map.of("list-type", "2", "prefix", prefix, "delimiter", "/"),
                Map.of("NextContinuationToken", "continuation-token"),
                Set.of("Contents", "CommonPrefixes"))) {
            String key = Reply.text(entry, entry.name().equals("Contents") ? "Key" : "Prefix");
            if (key.startsWith(prefix) && !key.equals(prefix)) {
                names.add(key.substring(prefix.length()));
            }
        }
        return names.stream().sorted().toList();
    }

    /// Returns the entries of all pages of a list.
    ///
    /// @param markers the query parameter for each element that locates the next page
    private List<XmlElement> pages(Map<String, String> first, Map<String, String> markers, Set<String> wanted)
            throws IOException {
        List<XmlElement> entries = new ArrayList<>();
        Set<Map<String, String>> requested = new HashSet<>();
        Map<String, String> query = new HashMap<>(first);
        while (requested.add(Map.copyOf(query)) && entries.size() + requested.size() < LISTED_MAX) {
            XmlElement page = send("list", new Request("GET", "", Map.copyOf(query), Map.of(), Payload.EMPTY))
                    .xml();
            if (page == null || !page.name().startsWith("List")) {
                break;
            }
            page.children().stream()
                    .filter(entry -> wanted.contains(entry.name()))
                    .forEach(entries::add);
            if (!Reply.text(page, "IsTruncated").equals("true")) {
                return entries;
            }
            markers.forEach((element, parameter) -> query.put(parameter, Reply.text(page, element)));
        }
        throw new IOException("cannot list %s: the list is malformed or does not end. Check that %s is an S3 server"
                .formatted(describe(first.getOrDefault("prefix", "")), settings));
    }

    /// Starts a multipart upload, and returns its ID.
    public String startUpload(String key, String writeId) throws IOException {
        return Reply.text(
                send(
                                "upload",
                                new Request(
                                        "POST", key, Map.of("uploads", ""), Map.of(WRITE_ID, writeId), Payload.EMPTY))
                        .xml(),
                "UploadId");
    }

    /// Uploads a part, counted from 1, and returns its ETag.
    public String uploadPart(String key, String upload, int number, Payload payload) throws IOException {
        return send(
                        "upload",
                        new Request(
                                "PUT",
                                key,
                                Map.of("partNumber", Integer.toString(number), "uploadId", upload),
                                Map.of(),
                                payload))
                .header("ETag");
    }

    /// Joins the parts into a new object, and returns false if another object has its name or the upload was aborted.
    public boolean completeUpload(String key, String upload, Collection<String> etags, String writeId)
            throws IOException {
        Xml parts = Xml.create("CompleteMultipartUpload").attribute("xmlns", "http://s3.amazonaws.com/doc/2006-03-01/");
        int number = 0;
        for (String etag : etags) {
            parts = parts.element("Part")
                    .element("ETag")
                    .content(etag)
                    .up()
                    .element("PartNumber")
                    .content(Integer.toString(++number))
                    .up()
                    .up();
        }
        Request request = new Request(
                "POST",
                key,
                Map.of("uploadId", upload),
                Map.of("If-None-Match", "*"),
                Payload.of(parts.toString().getBytes(StandardCharsets.UTF_8)));
        return send("upload", request, 404, 412).status() < 400 || etagIfWritten(key, writeId) != null;
    }

    /// Aborts the unfinished uploads of an object, which deletes their parts.
    public void abortUploads(String key) throws IOException {
        for (XmlElement upload : pages(
                Map.of("uploads", "", "prefix", key),
                Map.of("NextKeyMarker", "key-marker", "NextUploadIdMarker", "upload-id-marker"),
                Set.of("Upload"))) {
            if (Reply.text(upload, "Key").equals(key)) {
                Reply _ = send(
                        "abort the upload of",
                        new Request(
                                "DELETE",
                                key,
                                Map.of("uploadId", Reply.text(upload, "UploadId")),
                                Map.of(),
                                Payload.EMPTY),
                        404);
            }
        }
    }

    /// Sends a request until it succeeds or returns one of the `expected` statuses.
    private Reply send(String operation, Request request, Integer... expected) throws IOException {
        String failed = "cannot %s %s: ".formatted(operation, describe(request.key()));
        try {
            for (int attempt = 1; ; attempt++) {
                String cause;
                boolean repeatable;
                try {
                    Reply reply = transport.send(request);
                    reached = true;
                    boolean accepted = reply.status() / 100 == 2;
                    // The reply to a POST has status 200 before its outcome is known, and the outcome in its body.
                    XmlElement body = accepted && !request.method().equals("POST") ? null : reply.xml();
                    String code = Reply.text(body, "Code");
                    boolean lateError = accepted
                            && request.method().equals("POST")
                            && (body == null || body.name().equals("Error"));
                    if ((accepted && !lateError)
                            || (List.of(expected).contains(reply.status()) && !code.equals("NoSuchBucket"))) {
                        return reply;
                    }
                    cause = explain(reply, code, Reply.text(body, "Message"));
                    repeatable =
                            lateError || TRANSIENT_STATUS.contains(reply.status()) || TRANSIENT_CODES.contains(code);
                } catch (IOException e) {
                    // A time-out has taken long already.
                    attempt += e instanceof SocketTimeoutException ? 3 : 0;
                    repeatable = !(e instanceof SSLHandshakeException && e.getCause() instanceof CertificateException);
                    cause = repeatable
                            ? "%s%s (%s). Check the endpoint and the network"
                                    .formatted(
                                            e instanceof UnknownHostException ? "unknown host " : "",
                                            FileErrors.describe(e),
                                            settings)
                            : "the certificate of %s is not trusted (%s). Set AWS_CA_BUNDLE to its CA's certificate"
                                    .formatted(settings, e.getMessage());
                }
                if (!repeatable || attempt >= (reached ? ATTEMPTS : FIRST_ATTEMPTS)) {
                    throw new IOException(failed + cause);
                }
                long limit = Math.min(BACKOFF_MILLIS_MAX, BACKOFF_MILLIS << attempt);
                Thread.sleep(Duration.ofMillis(ThreadLocalRandom.current().nextLong(limit / 2, limit)));
                // A server may reject a write without reading its body, which the sender sees as a broken connection.
                if (request.method().equals("PUT") && request.headers().containsKey(WRITE_ID)) {
                    Stat stat = stat(request.key());
                    if (!Objects.equals(
                            stat == null ? null : stat.etag(), request.headers().get("If-Match"))) {
                        return new Reply(412, Map.of(), new byte[0]);
                    }
                }
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException(failed + "interrupted");
        }
    }

    private String explain(Reply reply, String code, String message) {
        String region = reply.header("x-amz-bucket-region");
        String remedy;
        if (!region.isEmpty() && !region.equals(settings.region())) {
            remedy = "Set AWS_REGION to " + region;
        } else {
            remedy = switch (code) {
                case "NoSuchBucket" -> "Create the bucket, or correct its name";
                case "NoSuchUpload" -> "Another backup command may have taken the repository over";
                case "RequestTimeTooSkewed" -> "Correct this host's clock";
                default ->
                    reply.status() == 403
                            ? "Check the credentials and their permissions"
                            : "Check the server, " + settings;
            };
        }
        String text = settings.redact("%s %s".formatted(code, message))
                .replaceAll("[\\s\\p{Cntrl}]+", " ")
                .strip()
                .replaceFirst("\\.$", "");
        return "the server replied %d%s. %s"
                .formatted(
                        reply.status(),
                        text.isEmpty() ? "" : " " + text.substring(0, Math.min(300, text.length())),
                        remedy);
    }
}
