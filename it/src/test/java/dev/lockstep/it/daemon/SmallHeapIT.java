package dev.lockstep.it.daemon;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Tests that a server with the JVM limits of a host of 256 MiB does large work or refuses it, and stays usable.
@NeedsPeers
@SoakOnly
class SmallHeapIT {
    private static final Map<String, String> SMALL = Map.of(
            "LOCKSTEP_JAVA_OPTS",
            "-XX:TieredStopAtLevel=1 -Xmx64m -Xmn8m -XX:MaxDirectMemorySize=96m -Dlockstep.memory=" + (256 << 20));

    /// A client of each image visits some offsets, stays connected without a flush, and later reads a sample again.
    private static final String CLIENTS = """
            import nbd, sys
            images, count, step, writes = map(int, sys.argv[2:6])
            data = lambda image, at: (b'%8d%24d' % (image, at)) * 16 if writes else bytes([int(sys.argv[6])]) * 512
            clients = [nbd.NBD() for _ in range(images)]
            for image, h in enumerate(clients):
                h.set_export_name('%d.img' % image)
                h.connect_unix(sys.argv[1])
                for at in range(0, count * step, step):
                    if writes:
                        h.pwrite(data(image, at), at)
                    else:
                        assert h.pread(512, at) == data(image, at), (image, at)
            for image, h in enumerate(clients):
                for at in range(0, count * step, 13 * step):
                    assert h.pread(512, at) == data(image, at), (image, at)
            """;

    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    @ParameterizedTest
    @CsvSource({
        "convert -c -O qcow2 ones, 30, 128, 65536, 0, 1",
        "convert -c -O qcow2 -o cluster_size=2M ones, 30, 4, 2097152, 0, 1",
        "convert -O vmdk -o subformat=streamOptimized ones, 30, 4, 65536, 0, 1",
        "create -f qcow2 -o preallocation=metadata, 10, 2048, 33554432, 0, 0",
        "create -f vmdk, 10, 1000, 67108864, 0, 0",
        "create -f qcow2 -o cluster_size=4096, 18, 900, 2097152, 1, 0",
        "'create -f qed -o cluster_size=4096,table_size=16', 18, 900, 2097152, 1, 0"
    })
    void the_images_of_a_directory_share_their_caches(
            String creation, int images, int count, long step, int writes, int value) throws Exception {
        shell("head -c 8M /dev/zero | tr '\\0' '\\1' >ones; qemu-img %s one %s; mkdir d"
                .formatted(creation, creation.startsWith("create") ? "64G" : ""));
        shell("for n in $(seq 0 %d); do cp one d/$n.img; done".formatted(images));
        try (Lockstep server = serve("--directory", directory + "/d")) {
            shell("/usr/bin/python3 -c \"$0\" s %d %d %d %d %d".formatted(images, count, step, writes, value));
            assertEndsCleanly(server);
        }
        shell("for image in d/*.img; do qemu-img check -q $image; done");
    }

    @Test
    void a_chain_of_1000_images_is_served() throws Exception {
        shell("qemu-img create -f qcow2 c0000 1M; qemu-io -c 'write -P 7 0 4k' c0000;"
                + " qemu-img create -f qcow2 -b c0000 -F qcow2 model");
        String model = Files.readString(directory.resolve("model"), ISO_8859_1);
        for (int number = 1; number < 1000; number++) {
            String image = model.replace("c0000", "c%04d".formatted(number - 1));
            Files.writeString(directory.resolve("c%04d".formatted(number)), image, ISO_8859_1);
        }
        try (Lockstep server = serve("-f", "qcow2", directory + "/c0999");
                Monitor monitor = connect()) {
            shell("qemu-io -f raw -c 'read -P 7 0 4k' 'nbd+unix://?socket=s'");
            assertEquals(
                    2000,
                    monitor.execute("query-named-block-nodes", "{\"flat\": true}")
                            .size());
            assertRefused("flat=true", monitor.attempt("query-named-block-nodes", "{}"));
            assertEndsCleanly(server);
        }
    }

    @Test
    void commands_that_would_fill_the_heap_are_refused() throws Exception {
        try (Lockstep server = serve("--image-opts", "driver=null-co");
                Monitor monitor = connect()) {
            String quorum =
                    "{\"driver\":\"quorum\",\"node-name\":\"q\",\"children\":[%s]}".formatted(list(20_000, "\"n%d\""));
            assertRefused("at most 32", monitor.attempt("blockdev-add", quorum));
            String keys = "{\"driver\":\"null-co\",\"node-name\":\"k\",%s}";
            assertRefused("'k0'", monitor.attempt("blockdev-add", keys.formatted(list(30_000, "\"k%d\":1"))));
            assertRefused("keys", monitor.attempt("blockdev-add", keys.formatted(list(70_000, "\"k%d\":1"))));

            shell("qemu-img create -f qcow2 large 16T");
            JsonNode reply;
            int count = 0;
            do {
                reply = monitor.attempt("blockdev-add", """
                        {"driver": "qcow2", "node-name": "n%d", "read-only": true,
                         "file": {"driver": "file", "filename": "%s/large"}}""".formatted(count++, directory));
            } while (reply.has("return"));
            assertRefused("has no space", reply);
            assertTrue(count > 64, count + " images");
            assertEquals(1, monitor.execute("query-block", "{}").size());
            assertEndsCleanly(server);
        }
    }

    /// The JVM starts with this heap, and fails when it reads the configuration.
    @Test
    void a_server_that_dies_while_it_parses_its_options_exits_with_1() throws IOException {
        Path configuration = Files.writeString(directory.resolve("conf"), "v\n".repeat(500_000));
        Peer.Result result = Lockstep.run(
                Map.of("LOCKSTEP_JAVA_OPTS", "-Xmx12m -Xmn2m"), "daemon", "--config", configuration.toString());
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.errors().contains("out of memory"), result::toString);
    }

    private Lockstep serve(String... image) {
        String common = "nbd -t -e 0 -k %1$s/s --monitor unix:%1$s/m ".formatted(directory);
        return Lockstep.start(SMALL, (common + String.join(" ", image)).split(" "));
    }

    private Monitor connect() {
        return new Monitor("unix:" + directory + "/m");
    }

    private void shell(String commands) throws Exception {
        Host.run("sh", "-ec", "cd " + directory + "; " + commands, CLIENTS);
    }

    private static String list(int count, String item) {
        return IntStream.range(0, count).mapToObj(item::formatted).collect(Collectors.joining(","));
    }

    private static void assertRefused(String reason, JsonNode reply) {
        assertTrue(reply.path("error").path("desc").asString("").contains(reason), reply::toString);
    }

    private static void assertEndsCleanly(Lockstep server) {
        assertEquals(0, server.terminate(), server::toString);
        assertFalse(server.errors().contains("OutOfMemory"), server::toString);
    }
}
