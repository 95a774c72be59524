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
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import javax.net.ssl.SSLHandshakeException;
import org.jspecify.annotations.Nullable;

/// The operations on one bucket. Thread-safe.
///
/// A request that is throttled, fails on the server or loses its reply is repeated with exponential backoff. A
/// conditional write carries a random ID, by which a repeated write recognizes its own first attempt. An
/// interrupt ends an operation with an [InterruptedIOException], and stays set.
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

    private final String name;
    private final @Nullable Map<String, String> variables;
    private volatile S3Transport transport;
    private volatile boolean reached;

    /// Whether `If-Match` is sent without quotes. Ceph's gateway rejects a write that has them.
    private volatile boolean bareEtags;

    /// The metadata of an object.
    ///
    /// @param writeId the ID of the write that created it, or an empty string
    /// @param age the time since that write, by the server's clock
    public record Stat(long bytes, String etag, String writeId, Duration age) {}

    /// An object with its contents.
    @SuppressWarnings("ArrayRecordComponent")
    public record Contents(byte[] bytes, String etag) {}

    /// @param variables the environment that the settings came from, in which renewed credentials are found; or null
    public Bucket(S3Settings settings, String name, @Nullable Map<String, String> variables) throws IOException {
        this.variables = variables;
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

    /// Throws if an object exists and cannot be read.
    public void probe(String key) throws IOException {
        Reply _ = send("read", firstByte(key), 404, 416);
    }

    private static Request firstByte(String key) {
        return new Request("GET", key, Map.of(), Map.of("Range", "bytes=0-0"), Payload.EMPTY);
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
        boolean usual = bareEtags;
        for (boolean bare : List.of(usual, !usual)) {
            Map<String, String> headers = etag == null
                    ? Map.of("If-None-Match", "*", WRITE_ID, writeId)
                    : Map.of("If-Match", bare ? unquote(etag) : etag, WRITE_ID, writeId);
            Reply reply = send("write", new Request("PUT", key, Map.of(), headers, payload), 404, 412);
            if (reply.status() < 400) {
                bareEtags = bare;
                return reply.header("ETag");
            }
            Stat stat = stat(key);
            if (stat != null && stat.writeId().equals(writeId)) {
                return stat.etag();
            }
            if (stat == null || !hasEtag(stat, etag)) {
                return null;
            }
        }
        throw new IOException("cannot write %s: the server rejects a correct ETag. This bucket does not support %s"
                .formatted(describe(key), S3Exception.NEEDS_CONDITIONS));
    }

    /// Writes an object that has only one writer.
    public void overwrite(String key, Payload payload) throws IOException {
        Reply _ = send("write", new Request("PUT", key, Map.of(), Map.of(), payload));
    }

    /// Returns whether an object has an ETag. Null stands for an object that does not exist, in both arguments.
    private static boolean hasEtag(@Nullable Stat stat, @Nullable String etag) {
        return stat == null
                ? etag == null
                : etag != null && unquote(stat.etag()).equals(unquote(etag));
    }

    private static String unquote(String etag) {
        return etag.replace("\"", "");
    }

    private @Nullable String etagIfWritten(String key, String writeId) throws IOException {
        Stat stat = stat(key);
        return stat != null && stat.writeId().equals(writeId) ? stat.etag() : null;
    }

    /// Deletes an object, and returns whether the bucket keeps its data as a noncurrent version.
    public boolean delete(String key) throws IOException {
        return send("delete", new Request("DELETE", key, Map.of(), Map.of(), Payload.EMPTY), 404)
                .header("x-amz-delete-marker")
                .equals("true");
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
                .formatted(describe(first.getOrDefault("prefix", "")), transport.settings()));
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

    /// Aborts the unfinished uploads of an object, which deletes their parts. Without the right to do so, they are left
    /// to the bucket's lifecycle rule.
    public void abortUploads(String key) throws IOException {
        try {
            for (XmlElement upload : pages(
                    Map.of("uploads", "", "prefix", key),
                    Map.of("NextKeyMarker", "key-marker", "NextUploadIdMarker", "upload-id-marker"),
                    Set.of("Upload"))) {
                if (Reply.text(upload, "Key").equals(key)) {
                    abortUpload(key, Reply.text(upload, "UploadId"));
                }
            }
        } catch (S3Exception e) {
            e.rethrowUnless(S3Exception.Kind.FORBIDDEN);
        }
    }

    public void abortUpload(String key, String upload) throws IOException {
        Reply _ = send(
                "abort the upload of",
                new Request("DELETE", key, Map.of("uploadId", upload), Map.of(), Payload.EMPTY),
                404);
    }

    /// Sends a request until it succeeds or returns one of the `expected` statuses.
    private Reply send(String operation, Request request, Integer... expected) throws IOException {
        String failed =
                "cannot %s %s: ".formatted(operation, describe(request.query().getOrDefault("prefix", request.key())));
        try {
            for (int attempt = 1; ; attempt++) {
                S3Transport used = transport;
                IOException failure;
                boolean repeatable;
                try {
                    Reply reply = used.send(request);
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
                    repeatable =
                            lateError || TRANSIENT_STATUS.contains(reply.status()) || TRANSIENT_CODES.contains(code);
                    failure = S3Exception.of(
                            failed, request, repeatable ? reply : withBody(used, request, reply), used.settings());
                } catch (IOException e) {
                    // A time-out has taken long already.
                    attempt += e instanceof SocketTimeoutException ? 3 : 0;
                    repeatable = !(e instanceof SSLHandshakeException && e.getCause() instanceof CertificateException);
                    failure = new IOException(failed
                            + (repeatable
                                    ? "%s%s (%s). Check the endpoint and the network"
                                            .formatted(
                                                    e instanceof UnknownHostException ? "unknown host " : "",
                                                    FileErrors.describe(e),
                                                    used.settings())
                                    : "the certificate of %s is not trusted (%s). Set AWS_CA_BUNDLE to its CA's certificate"
                                            .formatted(used.settings(), e.getMessage())));
                }
                if (!(renewCredentials(used.settings()) || repeatable)
                        || attempt >= (reached ? ATTEMPTS : FIRST_ATTEMPTS)) {
                    throw failure;
                }
                long limit = Math.min(BACKOFF_MILLIS_MAX, BACKOFF_MILLIS << attempt);
                Thread.sleep(Duration.ofMillis(ThreadLocalRandom.current().nextLong(limit / 2, limit)));
                // A server may reject a write without reading its body, which the sender sees as a broken connection.
                // This request then reveals a failed condition or an expired token.
                if (request.method().equals("PUT")) {
                    Stat stat = stat(request.key());
                    if (request.isConditionalWrite()
                            && !hasEtag(stat, request.headers().get("If-Match"))) {
                        return new Reply(412, Map.of(), new byte[0]);
                    }
                }
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException(failed + "interrupted");
        }
    }

    /// Returns a rejection with its error code. The reply to a HEAD has no body, so a GET obtains one.
    private static Reply withBody(S3Transport used, Request request, Reply reply)
            throws IOException, InterruptedException {
        if (!request.method().equals("HEAD")) {
            return reply;
        }
        Reply full = used.send(firstByte(request.key()));
        return full.status() == reply.status() ? full : reply;
    }

    /// Reads the credentials file again, and returns whether it has other credentials for the same server.
    private boolean renewCredentials(S3Settings used) {
        try {
            S3Settings current = variables == null ? used : S3Settings.fromEnvironment(variables);
            if (current.equals(used) || !current.url(name).equals(used.url(name))) {
                return false;
            }
            transport = new S3Transport(current, name);
            return true;
        } catch (IOException _) {
            // The request's own failure is reported.
            return false;
        }
    }
}
