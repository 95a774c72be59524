package dev.lockstep.block.http;

import static java.util.Objects.requireNonNullElse;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Urls;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.IntConsumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.zip.CRC32C;

/// One version of a file on a web server. Every response must belong to the version of the first. Thread-safe.
///
/// @hidden
public final class HttpFile {
    private static final Pattern RANGE = Pattern.compile("(?i)bytes (\\d{1,18})-(\\d{1,18})/(\\d{1,18})");

    /// The length of the first request, whose data is part of the fingerprint.
    private static final int HEAD_BYTES = 8192;

    /// A body that arrives more slowly than this many bytes per time-out counts as stalled.
    private static final int PROGRESS_BYTES = 1024;

    private final HttpEndpoint endpoint;
    private final Version version;
    private final CRC32C head;

    /// The end of the last redirects that led to this version.
    private volatile URI target;

    /// The ETag is empty, and the time is 0, if the server sends none.
    private record Version(long size, String etag, long modifiedMillis) {}

    /// A valid response, whose body ends at the file offset `end`.
    private record Response(HttpURLConnection connection, Version version, long end) {}

    /// Uses GET, because a signed URL is not valid for HEAD, and only GET shows whether ranges work.
    HttpFile(HttpEndpoint endpoint) throws IOException {
        this.endpoint = endpoint;
        Response first = request(endpoint.url(), 0, HEAD_BYTES);
        target = Urls.parse(first.connection().getURL().toString());
        version = first.version();
        ByteBuffer bytes = ByteBuffer.allocate((int) first.end());
        receive(first, 0, List.of(bytes), _ -> {});
        head = new CRC32C();
        head.update(bytes.flip());
    }

    /// Continues to read the version of `earlier` with other options. Sends no request.
    HttpFile(HttpEndpoint endpoint, HttpFile earlier) {
        this.endpoint = endpoint;
        version = earlier.version;
        head = earlier.head;
        target = earlier.target;
    }

    /// Returns the URL without its credentials and query.
    public String name() {
        return endpoint.toString();
    }

    /// Returns the exact size in bytes.
    public long length() {
        return version.size();
    }

    /// Returns a line that identifies this version. It is stored, so its form must not change.
    public String fingerprint() {
        return "size=%s modified=%s head=%08x etag=%s"
                .formatted(length(), version.modifiedMillis() / 1000, head.getValue(), version.etag());
    }

    /// Returns whether the file was modified between a time, in milliseconds since 1970, and now.
    public boolean isNewerThan(long millis) {
        return millis < version.modifiedMillis()
                && version.modifiedMillis() <= Instant.now().toEpochMilli();
    }

    boolean hasValidator() {
        return !version.etag().isEmpty() || version.modifiedMillis() != 0;
    }

    /// Fails if a change of the content cannot be detected.
    public void requireValidator() throws BlockException {
        if (!hasValidator()) {
            throw endpoint.failure("the server sends neither ETag nor Last-Modified, so a changed file would corrupt"
                    + " the overlay unnoticed. Enable one of them, or download the file with 'lockstep copy'");
        }
    }

    /// Fills heap buffers from `offset`, and reports the index of each full one. Resumes a body that ends early.
    void read(long offset, List<ByteBuffer> buffers, IntConsumer onFull) throws IOException {
        long end = offset + remaining(buffers);
        for (long at = offset; at < end; at = end - remaining(buffers)) {
            Response response = request(at, end);
            try {
                receive(response, at, buffers, onFull);
            } catch (IOException e) {
                if (e instanceof SocketTimeoutException || end - remaining(buffers) - at < PROGRESS_BYTES) {
                    throw e;
                }
            }
        }
    }

    private static long remaining(List<ByteBuffer> buffers) {
        return buffers.stream().mapToLong(ByteBuffer::remaining).sum();
    }

    private void receive(Response response, long offset, List<ByteBuffer> buffers, IntConsumer onFull)
            throws IOException {
        try (InputStream body = response.connection().getInputStream()) {
            long progressNanos = System.nanoTime();
            long at = offset;
            for (int index = 0; at < response.end(); index++) {
                ByteBuffer buffer = buffers.get(index);
                while (buffer.hasRemaining() && at < response.end()) {
                    int wanted = (int) Math.min(buffer.remaining(), response.end() - at);
                    int count = body.read(buffer.array(), buffer.arrayOffset() + buffer.position(), wanted);
                    if (count < 0) {
                        throw new EOFException("the response ends early");
                    } else if (at % PROGRESS_BYTES + count >= PROGRESS_BYTES) {
                        progressNanos = System.nanoTime();
                    } else if (System.nanoTime() - progressNanos
                            > TimeUnit.SECONDS.toNanos(endpoint.timeoutSeconds())) {
                        throw new SocketTimeoutException("the response has stalled");
                    }
                    at += count;
                    if (!buffer.position(buffer.position() + count).hasRemaining()) {
                        onFull.accept(index);
                    }
                }
            }
        }
    }

    private Response request(long offset, long end) throws IOException {
        URI start = target;
        try {
            return requireVersion(request(start, offset, end));
        } catch (IOException first) {
            if (start.equals(endpoint.url())) {
                throw first;
            }
            try {
                // The signature of a redirect's target may have expired.
                return requireVersion(request(endpoint.url(), offset, end));
            } catch (BlockException second) {
                // After a transient failure, the first server may still have this version.
                throw first instanceof BlockException ? second : first;
            }
        }
    }

    private Response requireVersion(Response response) throws BlockException {
        if (!response.version().equals(version)) {
            response.connection().disconnect();
            throw changed();
        }
        target = Urls.parse(response.connection().getURL().toString());
        return response;
    }

    private Response request(URI start, long offset, long end) throws IOException {
        HttpURLConnection connection = endpoint.get(start, offset, end);
        try {
            return validate(connection, offset, end);
        } catch (IOException e) {
            connection.disconnect();
            throw e;
        }
    }

    private Response validate(HttpURLConnection reply, long offset, long end) throws IOException {
        int status = reply.getResponseCode();
        if (status >= 500 || status == 408 || status == 429) {
            throw new IOException("the server returns status " + status);
        } else if (status == 416) {
            throw offset == 0 ? endpoint.failure("the file is empty") : changed();
        } else if (status != 200 && status != 206) {
            throw endpoint.failure("the server returns status %d. Check the URL and the credentials".formatted(status));
        } else if (!requireNonNullElse(reply.getContentEncoding(), "identity").equalsIgnoreCase("identity")) {
            throw endpoint.failure("the response has a Content-Encoding. Turn the server's compression off");
        }
        long length = reply.getContentLengthLong();
        long size = length;
        if (status == 206) {
            Matcher range = RANGE.matcher(String.valueOf(reply.getHeaderField("Content-Range")));
            long last =
                    range.matches() && Long.parseLong(range.group(1)) == offset ? Long.parseLong(range.group(2)) : -1;
            size = last < offset ? -1 : Long.parseLong(range.group(3));
            if (last >= Math.min(end, size) || (length >= 0 && length != last + 1 - offset)) {
                throw endpoint.failure("the Content-Range does not match the request for offset " + offset);
            }
            length = last + 1 - offset;
        } else if (offset > 0 || length < 0 || length > end) {
            throw endpoint.failure("the server ignores range requests. Enable them, or download the file first");
        }
        // A proxy may weaken an ETag. Last-Modified and the size are compared as well.
        String etag = requireNonNullElse(reply.getHeaderField("ETag"), "").replaceAll("^W/|[^!-~]", "");
        return new Response(reply, new Version(size, etag, reply.getLastModified()), offset + length);
    }

    private BlockException changed() {
        return endpoint.failure("the file has changed on the server since it was opened. Restore it and its"
                + " modification time, or start again");
    }
}
