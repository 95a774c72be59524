package dev.lockstep.block.http;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the `http` driver against a server that misbehaves.
class HttpDeviceTest {
    private static final int MIB = 1 << 20;
    private static final byte[] DATA = new byte[6 * MIB + 77];

    static {
        new Random(Seeds.get()).nextBytes(DATA);
    }

    private final List<AutoCloseable> resources = new ArrayList<>();
    private final Server server;

    HttpDeviceTest() throws IOException {
        server = new Server();
    }

    /// A request and its correct response, which a test may alter.
    private static final class Exchange {
        final Map<String, String> request = new HashMap<>();
        final Map<String, String> headers = new HashMap<>();
        String path;
        int status = 206;
        int offset;
        int length;
        boolean stalls;
        boolean staysOpen;
        byte[] body = DATA;

        void setLength(int bytes) {
            length = bytes;
            headers.put("Content-Length", "" + length);
            headers.put("Content-Range", "bytes %d-%d/%d".formatted(offset, offset + length - 1, body.length));
        }

        void setBody(String text) {
            body = text.getBytes(ISO_8859_1);
            offset = 0;
            setLength(body.length);
        }

        void redirect(String url) {
            status = 302;
            headers.put("Location", url);
        }
    }

    private final class Server {
        final ServerSocket listener = new ServerSocket(0, 500, InetAddress.getLoopbackAddress());
        final String url = "http://127.0.0.1:%d/disk".formatted(listener.getLocalPort());
        final List<Exchange> seen = new CopyOnWriteArrayList<>();
        volatile Consumer<Exchange> fault = _ -> {};

        Server() throws IOException {
            resources.add(listener);
            Thread.ofPlatform().daemon().start(this::serve);
        }

        private void serve() {
            try (Socket socket = listener.accept()) {
                Thread.ofPlatform().daemon().start(this::serve);
                var input = new BufferedReader(new InputStreamReader(socket.getInputStream(), ISO_8859_1));
                List<String> lines =
                        input.lines().takeWhile(it -> !it.isEmpty()).toList();
                if (lines.isEmpty()) {
                    return;
                }
                Exchange it = new Exchange();
                it.path = lines.getFirst().split(" ", -1)[1];
                lines.stream()
                        .skip(1)
                        .map(line -> line.split(": ", 2))
                        .forEach(pair -> it.request.put(pair[0], pair[1]));
                String[] range = it.request.get("Range").split("[=-]", -1);
                it.offset = Integer.parseInt(range[1]);
                it.setLength(Integer.parseInt(range[2]) + 1 - it.offset);
                it.headers.put("ETag", "W/\"1\"");
                it.headers.put("Connection", "close");
                fault.accept(it);
                seen.add(it);
                if (it.status == 0) {
                    socket.setSoLinger(true, 0);
                    return;
                }
                StringBuilder head = new StringBuilder("HTTP/1.1 " + it.status + " X\r\n");
                it.headers.forEach((name, value) -> head.append(name + ": " + value + "\r\n"));
                socket.getOutputStream().write((head + "\r\n").getBytes(ISO_8859_1));
                socket.getOutputStream().write(it.body, it.offset, it.stalls ? 10 : it.length);
                int _ = it.stalls || it.staysOpen ? input.read() : 0;
            } catch (IOException _) {
                // The client or the test has ended.
            }
        }
    }

    @AfterEach
    void close() throws Exception {
        for (AutoCloseable resource : resources.reversed()) {
            resource.close();
        }
    }

    private BlockDevice open(String... options) throws BlockException {
        Options tree = Options.EMPTY.with("driver", "http").with("url", server.url);
        for (int at = 0; at < options.length; at += 2) {
            tree = tree.with(options[at], options[at + 1]);
        }
        var opened = Registry.ofCore(id -> id.getBytes(ISO_8859_1))
                .open(new Graph(), tree, Inherited.NOTHING.withReadOnly(true));
        resources.add(opened);
        return opened.root().bare();
    }

    private static void check(BlockDevice disk, int offset, long length) throws BlockException {
        ByteBuffer read = ByteBuffer.allocate((int) length);
        Arrays.fill(read.array(), (byte) 1);
        disk.read(offset, read);
        assertEquals(ByteBuffer.wrap(Arrays.copyOfRange(DATA, offset, offset + (int) length)), read.flip());
    }

    private static void fails(String expected, Executable action) {
        String message = assertThrows(BlockException.class, action).getMessage();
        assertTrue(message.contains(expected), message);
    }

    @ParameterizedTest
    @ValueSource(strings = {"reset", "503", "429", "short body", "no body", "short range"})
    void reads_survive_transient_faults(String fault) throws IOException {
        AtomicInteger count = new AtomicInteger();
        server.fault = it -> {
            if (count.getAndIncrement() % 2 == 0) {
                switch (fault) {
                    case "reset" -> it.status = 0;
                    case "short body" -> it.length /= 3;
                    case "no body" -> it.length = 0;
                    case "short range" -> it.setLength(it.length / 3 + 1);
                    default -> it.status = Integer.parseInt(fault);
                }
            }
        };
        BlockDevice disk = open();
        assertEquals(6 * MIB + 512, disk.size());
        check(disk, 0, disk.size());
    }

    @Slow
    @Test
    void a_stalled_body_is_requested_again() throws IOException {
        BlockDevice disk = open("timeout", "1");
        server.fault = it -> it.stalls = server.seen.size() == 1;
        check(disk, MIB, 100);
        assertTrue(server.seen.get(1).stalls);
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        200 | X | x | ignores range requests
        404 | X | x | status 404
        401 | WWW-Authenticate | Basic realm=x | status 401
        503 | X | x | status 503
        416 | X | x | has changed
        206 | ETag | W/"2" | ETag "2" and no time instead of ETag "1"
        206 | Content-Range | bytes 0-262143/9999999 | the size is 9999999 bytes instead of 6291533
        206 | Content-Range | bytes 1-262144/6291533 | Content-Range
        206 | Content-Range | bytes 0-262144/6291533 | Content-Range
        206 | Content-Range | bytes 0-262143/* | Content-Range
        206 | Content-Length | 5 | Content-Range
        206 | Content-Encoding | gzip | Content-Encoding
        206 | Content-Encoding | aws-chunked,x-gzip | Content-Encoding
        302 | Location | /disk | more than 50
        302 | Location | file:missing | other than an http
        """)
    void a_wrong_response_fails_the_read_and_the_next_read_works(int status, String header, String value, String error)
            throws IOException {
        BlockDevice disk = open("reconnect-delay", "0");
        int offset = status == 206 ? 0 : MIB;
        server.fault = it -> {
            it.status = status;
            it.headers.put(header, value);
        };
        fails(error, () -> check(disk, offset, 512));
        server.fault = _ -> {};
        check(disk, offset, 512);
    }

    @ParameterizedTest
    @ValueSource(strings = {"", "identity", "aws-chunked", "UTF-8"})
    void an_encoding_that_is_not_a_compression_is_ignored(String encoding) throws IOException {
        server.fault = it -> it.headers.put("Content-Encoding", encoding);
        check(open(), MIB, 512);
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        200 | none | text/html | <html>Sign in | ignores range requests
        200 | none | application/json | {"error": "expired"} | ignores range requests
        200 | bytes | text/html | <html>Sign in | is a web page
        206 | bytes | text/html; charset=utf-8 | ' <!DOCTYPE html>' | is a web page
        206 | bytes | Text/HTML | <form> | is a web page
        206 | bytes | application/octet-stream | <!DOCTYPE html><form> | is a web page
        206 | bytes | '' | <html>Sign in | is a web page
        206 | bytes | application/xml | <domain/> |
        200 | bytes | text/plain | '' | is empty
        200 | bytes | text/plain | a small file |
        206 | bytes | text/html | a file with the default type |
        206 | bytes | text/html | <<< Oracle VM VirtualBox Disk Image >>> |
        """)
    void a_page_does_not_become_a_disk(int status, String ranges, String type, String body, @Nullable String error)
            throws IOException {
        server.fault = it -> {
            it.status = status;
            it.setBody(body);
            it.headers.putAll(Map.of("Accept-Ranges", ranges, "Content-Type", type));
        };
        if (error == null) {
            assertEquals(body.length(), ((HttpDevice) open()).file().length());
        } else {
            fails(error, this::open);
        }
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        a | 2000 | b | 2000 | false |
        a | 2000 | a | 2001 | false |
        a | 2000 | '' | 2000 | false |
        a | 2000 | b | 2001 | false | ETag b and time 2001-01-01T00:00:00Z instead of ETag a and time 2000
        '' | 2000 | '' | 2001 | false | no ETag and time 2001
        a | 2000 | b | 2000 | true | the first block differs
        """)
    void a_mirror_needs_the_same_first_block_and_one_equal_validator(
            String etag, int year, String mirrorEtag, int mirrorYear, boolean isOther, @Nullable String error)
            throws IOException {
        String time = "Sat, 01 Jan %d 00:00:00 GMT";
        server.fault = it -> it.headers.putAll(Map.of("ETag", etag, "Last-Modified", time.formatted(year)));
        BlockDevice disk = open();
        Server mirror = new Server();
        mirror.fault = it -> {
            it.headers.putAll(Map.of("ETag", mirrorEtag, "Last-Modified", time.formatted(mirrorYear)));
            it.body = isOther ? new byte[DATA.length] : DATA;
        };
        server.fault = it -> it.redirect(mirror.url);
        if (error == null) {
            check(disk, MIB, 512);
        } else {
            fails(error, () -> check(disk, MIB, 512));
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"2", "Sat, 01 Jan 2000 00:00:02 GMT"})
    void no_request_is_sent_before_retry_after_has_passed(String value) throws IOException {
        List<Long> nanos = new CopyOnWriteArrayList<>();
        server.fault = it -> {
            nanos.add(System.nanoTime());
            it.status = nanos.size() % 2 == 1 ? 429 : 206;
            it.headers.putAll(Map.of("Retry-After", value, "Date", "Sat, 01 Jan 2000 00:00:00 GMT"));
        };
        check(open("timeout", "1"), MIB, 512);
        assertEquals(4, nanos.size());
        assertTrue(nanos.get(1) - nanos.get(0) >= 2e9 && nanos.get(3) - nanos.get(2) >= 2e9, nanos::toString);
    }

    @Test
    void retry_after_does_not_outlast_the_reconnect_delay() throws IOException {
        BlockDevice disk = open("reconnect-delay", "0");
        server.fault = it -> {
            it.status = 503;
            it.headers.put("Retry-After", "999999999999999999");
        };
        fails("Retry-After", () -> check(disk, 0, 512));
        server.fault = _ -> {};
        check(disk, 0, 512);
    }

    @Test
    void a_connection_that_the_server_has_closed_is_replaced_without_a_failure() throws IOException {
        server.fault = it -> it.headers.put("Connection", "keep-alive");
        check(open("reconnect-delay", "0"), MIB, 512);
    }

    @ParameterizedTest
    @CsvSource({"1000, 1, header count", "1, 100000, line length"})
    void the_headers_of_a_response_are_limited(int count, int length, String error) {
        server.fault = it -> IntStream.range(0, count).forEach(n -> it.headers.put("X-" + n, "x".repeat(length)));
        fails(error, () -> open("reconnect-delay", "0"));
    }

    @Test
    void a_repeated_length_is_accepted() throws IOException {
        server.fault = it -> it.headers.put("content-length", "" + it.length);
        check(open(), MIB, 512);
    }

    @Test
    void a_length_that_is_repeated_in_a_list_ends_the_body() throws IOException {
        server.fault = it -> {
            it.headers.putAll(Map.of("Content-Length", it.length + ", " + it.length, "Connection", "keep-alive"));
            it.staysOpen = true;
        };
        assertEquals(6 * MIB + 512, open("reconnect-delay", "0").size());
    }

    @Test
    void the_path_is_sent_as_it_is_and_no_upgrade_is_requested() throws IOException {
        check(open("url", server.url.replace("/disk", "//a/../%2F+?b=%20+")), 0, 512);
        assertEquals("//a/../%2F+?b=%20+", server.seen.getLast().path);
        assertFalse(server.seen.getLast().request.containsKey("Upgrade"));
    }

    @Test
    void a_login_in_a_redirect_is_sent_to_its_target() throws IOException {
        Server mirror = new Server();
        server.fault = it -> it.redirect(mirror.url.replace("//", "//u:%70@"));
        check(open(), 0, 512);
        assertEquals("Basic dTpw", mirror.seen.getLast().request.get("Authorization"));
    }

    @ParameterizedTest
    @CsvSource(delimiterString = " -> ", textBlock = """
        c d -> http://h/a/c%20d
        ?x=[1]|2#part -> http://h/a/b?x=[1]%7C2
        http://g/../c -> http://g/c
        https:/g/c?u=http:/d -> https://g/c?u=http:/d
        http:///g/c -> http://g/c
        ../../../c -> http://h/c
        /c//d[1]{2}^100% -> http://h/c//d%5B1%5D%7B2%7D%5E100%25
        /\u00c3\u00a4/\u00e4 -> http://h/%C3%A4/%E4
        //image_store:8080/c -> http://image_store:8080/c
        HTTPS://b\u00c3\u00bccher.test:443?x -> https://xn--bcher-kva.test?x
        http://u:p@web.1lan.:/c -> http://u:p@web.1lan./c
        http://[fe80::1%25eth0]:81/c -> http://[fe80::1%25eth0]:81/c
        """)
    void redirects_are_resolved_as_leniently_as_by_curl(String location, String target) throws IOException {
        assertEquals(
                target, Urls.resolve(Urls.parse("http://h/a/b?q"), location).toString());
    }

    @ParameterizedTest
    @ValueSource(strings = {"http:///a", "http://h:65536/", "http://u:p/w@h/", "http://a%2Fb/", "http://a@b@c/"})
    void a_malformed_url_is_rejected(String url) {
        fails("invalid URL", () -> Urls.parse(url));
    }

    @Test
    void a_signed_redirect_is_renewed_and_receives_no_credentials() throws IOException {
        Server mirror = new Server();
        AtomicInteger signature = new AtomicInteger();
        server.fault = it -> it.redirect(mirror.url + "?s=" + signature);
        mirror.fault = it -> it.status = it.path.endsWith("=" + signature) ? 206 : 403;
        BlockDevice disk = open("username", "u", "password-secret", "p", "cookie", "a=b");
        check(disk, 0, 512);
        signature.incrementAndGet();
        check(disk, MIB, 512);
        assertEquals(2, server.seen.size());
        assertEquals("Basic dTpw", server.seen.getLast().request.get("Authorization"));
        assertEquals("a=b", server.seen.getLast().request.get("Cookie"));
        mirror.seen.forEach(
                it -> assertFalse(it.request.containsKey("Authorization") || it.request.containsKey("Cookie")));
    }

    @Test
    void a_read_returns_to_its_mirror_if_the_url_now_leads_to_another_version() throws IOException {
        Server mirror = new Server();
        server.fault = it -> it.redirect(mirror.url);
        BlockDevice disk = open();
        server.fault = it -> it.headers.put("ETag", "2");
        mirror.fault = it -> it.status = mirror.seen.size() < 3 ? 503 : 206;
        check(disk, 0, 512);
        mirror.fault = it -> it.status = 404;
        fails("has changed", () -> check(disk, MIB, 512));
    }

    @Test
    void a_reopened_node_keeps_its_version_and_needs_no_server() throws IOException {
        Graph graph = new Graph();
        Options tree =
                Options.EMPTY.with("driver", "http").with("url", server.url).with("node-name", "web");
        Change.Opening opening = () -> Registry.ofCore(_ -> null)
                .open(graph, tree, Inherited.NOTHING.withReadOnly(true))
                .root();
        Node node = opening.open();
        server.fault = it -> it.headers.put("ETag", "2");
        try (Change change = graph.change(Duration.ofMinutes(1), node)) {
            BlockDevice disk = change.reopen(node, opening, opening).bare();
            resources.add(disk);
            change.commit();
            assertEquals(1, server.seen.size());
            fails("has changed", () -> check(disk, 0, 512));
        }
    }

    @Slow
    @Test
    void a_stop_ends_the_wait_for_a_stalled_server() throws IOException {
        HttpDevice disk = (HttpDevice) open("timeout", "10000");
        server.fault = it -> {
            it.stalls = true;
            disk.beginStop();
        };
        fails("is stopping", () -> check(disk, 0, 512));
    }

    @Test
    void sequential_reads_fetch_ahead_unless_that_is_turned_off() throws IOException {
        check(open("readahead", "0"), 0, MIB);
        assertEquals(2, server.seen.size());
        check(open(), 0, MIB);
        await().until(() -> server.seen.stream().anyMatch(it -> it.offset >= MIB));
    }

    @Slow
    @Test
    void parallel_readers_of_more_than_the_cache_holds_get_their_data() throws Exception {
        List<Callable<Void>> readers = new ArrayList<>();
        for (int file = 0; file < 20; file++) {
            BlockDevice disk = open();
            Random random = new Random(Seeds.get() + file);
            Callable<Void> reader = () -> {
                for (int round = 0; round < 10; round++) {
                    check(disk, random.nextInt(5 * MIB), 1 + random.nextInt(MIB));
                }
                return null;
            };
            readers.addAll(List.of(reader, reader));
        }
        try (var executor = Executors.newVirtualThreadPerTaskExecutor()) {
            for (var result : executor.invokeAll(readers)) {
                result.get();
            }
        }
    }

    @Test
    void a_file_without_a_validator_is_readable_but_cannot_back_an_overlay() throws IOException {
        server.fault = it -> it.headers.remove("ETag");
        HttpDevice disk = (HttpDevice) open();
        check(disk, 0, 512);
        fails("neither ETag nor Last-Modified", disk.file()::requireValidator);
    }

    @Test
    void options_without_effect_are_rejected() {
        fails("'proxy-username'", () -> open("proxy-username", "u"));
        fails("'sslverify'", () -> open("sslverify", "off"));
        fails("either", () -> open("cookie", "a=b", "cookie-secret", "c"));
        fails("must begin with https", () -> open("driver", "https"));
        fails("read-only", () -> open("read-only", "off"));
        assertEquals(List.of(), server.seen);
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        a 'https://u:p@ss@h:1/f?sig=a/b&c': d | a 'https://***@h:1/f?***': d
        HTTP://u:p/w@h/a b?s | HTTP://***@h/a b?***
        http://h:80/a@b | http://h:80/a@b
        {"url":"http://h/?s","cookie":"a=b; c=d"} | {"url":"http://h/?***","cookie":"***"}
        file.cookie=a=b; c=d,x=y | file.cookie=***,x=y
        secret,id=s,data=a b,,c,format=raw | secret,id=s,data=***,format=raw
        --object secret,data=***: cause | --object secret,data=***: cause
        {"data":"a","qom-type":"secret"} | {"data":"***","qom-type":"secret"}
        data=a | data=***
        -o noatime,data=journal | -o noatime,data=journal
        rbd:p/i:key=AQ==:id=u | rbd:p/i:key=***:id=u
        {"file.x-tls-key": "00"} | {"file.x-tls-key": "***"}
        nbd+unix:///a?socket=s | nbd+unix:///a?socket=s
        """)
    void credentials_are_hidden(String text, String shown) {
        assertEquals(shown, Urls.redact(text));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        https://u:p@stored/f?id=1&X-Amz-Signature=s&token=t | https://stored/f?id=1
        http://stored/a@b?id=1 | http://stored/a@b?id=1
        json:{"cookie":"a=b", "url":"http://u:p@stored/?sig=s","f.cookie": "c"} | json:{ "url":"http://stored/"}
        rbd:p/i:key=AQ==:id=u | rbd:p/i:id=u
        """)
    void credentials_are_not_stored(String name, String stored) {
        assertEquals(stored, StoredNames.of(name));
    }
}
