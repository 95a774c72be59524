package dev.lockstep.block.http;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Urls;
import dev.lockstep.block.http.HttpEndpoint.Reply;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.IntConsumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// One version of a file on a web server. Every response must belong to the version of the first. Thread-safe.
public final class HttpFile {
    private static final Pattern RANGE = Pattern.compile("(?i)bytes (\\d{1,18})-(\\d{1,18})/(\\d{1,18})");
    private static final Pattern COMPRESSION = Pattern.compile("(?i)\\b(gzip|deflate|br|zstd|compress)\\b");

    /// A VDI image begins with `<<<`.
    private static final Pattern MARKUP = Pattern.compile("[\\s\\uFEFF]*<(?!<)");

    private static final Pattern HTML = Pattern.compile("(?i)[\\s\\uFEFF]*<(!doctype\\s+)?html");

    /// The length of the first request, whose data is part of the version.
    private static final int HEAD_BYTES = 8192;

    /// A body that arrives more slowly than this many bytes per time-out counts as stalled.
    private static final int PROGRESS_BYTES = 1024;

    private final HttpEndpoint endpoint;
    private final HttpFileVersion version;

    /// The last version that has passed for `version`. A mirror's can have another ETag or time.
    private volatile HttpFileVersion equivalent;

    /// The end of the last redirects that led to this version.
    private volatile URI target;

    /// A valid response for a file of `size` bytes, whose body ends at the file offset `end`.
    private record Response(Reply reply, long size, long end) {
        HttpFileVersion version(long head) {
            // A proxy may weaken an ETag.
            String etag = reply.header("ETag").replaceAll("^W/|[^!-~]", "");
            return new HttpFileVersion(size, reply.seconds("Last-Modified"), head, etag);
        }
    }

    /// Uses GET, because a signed URL is not valid for HEAD, and only GET shows whether ranges work.
    HttpFile(HttpEndpoint endpoint) throws IOException {
        this.endpoint = endpoint;
        try (Reply reply = endpoint.get(endpoint.url, 0, HEAD_BYTES)) {
            target = reply.url();
            version = readVersion(reply);
        }
        equivalent = version;
    }

    /// Continues to read the version of `earlier` with other options. Sends no request.
    HttpFile(HttpEndpoint endpoint, HttpFile earlier) {
        this.endpoint = endpoint;
        version = earlier.version;
        equivalent = earlier.equivalent;
        target = earlier.target;
    }

    private HttpFileVersion readVersion(Reply reply) throws IOException {
        Response response = validate(reply, 0, HEAD_BYTES);
        ByteBuffer bytes = ByteBuffer.allocate((int) response.end());
        receive(response, 0, List.of(bytes), _ -> {});
        // A sign-in page may support ranges, and a server may give every file the same type.
        Pattern page = reply.header("Content-Type").matches("(?i).*html.*") ? MARKUP : HTML;
        if (page.matcher(new String(bytes.array(), UTF_8)).lookingAt()) {
            throw endpoint.failure("%s is a web page, perhaps for signing in. Check the URL and the credentials"
                    .formatted(Urls.name(reply.url())));
        }
        return response.version(Integer.toUnsignedLong(Digests.crc32c(bytes.flip())));
    }

    /// Returns the URL without its credentials and query.
    public String name() {
        return endpoint.toString();
    }

    /// Returns the exact size in bytes.
    public long length() {
        return version.size();
    }

    /// Returns the version that was opened.
    public HttpFileVersion version() {
        return version;
    }

    /// Fails if a change of the content cannot be detected.
    public void requireValidator() throws BlockException {
        if (!version.hasValidator()) {
            throw endpoint.failure("the server sends neither ETag nor Last-Modified, so a changed file would corrupt"
                    + " the overlay unnoticed. Enable one of them, or download the file with 'lockstep copy'");
        }
    }

    /// Fills heap buffers from `offset`, and reports the index of each full one. Resumes a body that ends early.
    void read(long offset, List<ByteBuffer> buffers, IntConsumer onFull) throws IOException {
        long end = offset + remaining(buffers);
        for (long at = offset; at < end; at = end - remaining(buffers)) {
            Response response = request(at, end);
            try (Reply _ = response.reply()) {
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
        InputStream body = response.reply().message().getEntity().getContent();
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
                } else if (System.nanoTime() - progressNanos > TimeUnit.SECONDS.toNanos(endpoint.timeoutSeconds)) {
                    throw new SocketTimeoutException("the response has stalled");
                }
                at += count;
                if (!buffer.position(buffer.position() + count).hasRemaining()) {
                    onFull.accept(index);
                }
            }
        }
        response.reply().finish();
    }

    private Response request(long offset, long end) throws IOException {
        URI start = target;
        try {
            return request(start, offset, end);
        } catch (IOException first) {
            if (start.equals(endpoint.url)) {
                throw first;
            }
            try {
                // The signature of a redirect's target may have expired.
                return request(endpoint.url, offset, end);
            } catch (BlockException second) {
                // After a transient failure, the first server may still have this version.
                throw first instanceof BlockException ? second : first;
            }
        }
    }

    private Response request(URI start, long offset, long end) throws IOException {
        Reply reply = endpoint.get(start, offset, end);
        try {
            Response response = validate(reply, offset, end);
            HttpFileVersion found = response.version(version.head());
            if (!found.equals(version) && !found.equals(equivalent)) {
                requireSame(found);
                try (Reply first = endpoint.get(reply.url(), 0, HEAD_BYTES)) {
                    requireSame(readVersion(first));
                }
                equivalent = found;
            }
            target = reply.url();
            return response;
        } catch (IOException e) {
            reply.close();
            throw e;
        }
    }

    private void requireSame(HttpFileVersion found) throws BlockException {
        if (!version.differences(found).isEmpty()) {
            throw changed(version.differences(found));
        }
    }

    private Response validate(Reply reply, long offset, long end) throws IOException {
        int status = reply.message().getCode();
        if (reply.isTransient()) {
            throw new IOException("the server returns status " + status);
        } else if (status == 416) {
            throw offset == 0 ? endpoint.failure("the file is empty") : changed("the size is smaller");
        } else if (status != 200 && status != 206) {
            throw endpoint.failure("the server returns status %d. Check the URL and the credentials".formatted(status));
        } else if (COMPRESSION
                .matcher(Arrays.toString(reply.message().getHeaders("Content-Encoding")))
                .find()) {
            // S3 returns whatever an upload has stored in this header, such as aws-chunked, with the plain data.
            throw endpoint.failure("the response has a Content-Encoding. Turn the server's compression off");
        }
        long length = reply.message().getEntity().getContentLength();
        if (status == 206) {
            Matcher range = RANGE.matcher(reply.header("Content-Range"));
            long last =
                    range.matches() && Long.parseLong(range.group(1)) == offset ? Long.parseLong(range.group(2)) : -1;
            long size = last < offset ? -1 : Long.parseLong(range.group(3));
            if (last >= Math.min(end, size) || (length >= 0 && length != last + 1 - offset)) {
                throw endpoint.failure("the Content-Range does not match the request for offset " + offset);
            }
            return new Response(reply, size, last + 1);
        } else if (length == 0) {
            throw endpoint.failure("the file is empty");
        }
        // A server with ranges may send a file as a whole if the range covers it.
        boolean isCovered = offset == 0 && length > 0 && length <= end;
        if (!isCovered || !reply.header("Accept-Ranges").equalsIgnoreCase("bytes")) {
            throw endpoint.failure(("%s ignores range requests. If it is a sign-in page, check the credentials."
                            + " Otherwise enable ranges, or download the file first")
                    .formatted(Urls.name(reply.url())));
        }
        return new Response(reply, length, length);
    }

    private BlockException changed(String differences) {
        return endpoint.failure("the file has changed on the server since it was opened: " + differences
                + ". Restore it and its modification time, or start again");
    }
}
