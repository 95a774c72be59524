package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.it.storage.QuorumServers;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A quorum whose children are also served or written by programs that keep no checksums: the previous release, and
/// QEMU. Their data must never be taken for rot.
@Slow
@NeedsPeers
class QuorumUpgradeIT extends QuorumServers {
    private final Path previous = Releases.launcher(Releases.PREVIOUS);

    @Test
    void a_mirror_repairs_an_export_of_the_previous_release() throws IOException {
        Path first = file("a");
        Path second = file("b");
        Lockstep _ = serve(previous, "b", "-f raw @b");
        Lockstep server = serve("disk", "quorum:1/2:@a:" + uri("b"));
        write("disk", 0);
        assertRepairsRot("disk", first, second);
        assertTrue(Files.exists(directory.resolve("b.quorum")));

        server.kill9();
        Lockstep _ = serve("disk", "quorum:1/2:@a:" + uri("b"));
        assertRepairsRot("disk", first, second);
    }

    @ParameterizedTest
    @CsvSource({"2,TERM", "2,KILL", "3,TERM", "3,KILL"})
    void the_previous_release_writes_between_two_starts(int children, String signal) throws IOException {
        Path[] images = files(children);
        Lockstep server = serve("disk", quorum(images));
        write("disk", 0);
        write("disk", WRITE_BYTES);
        stop(server, signal);

        Lockstep old = serve(previous, "disk", "-f raw " + quorum(images));
        assertServes("disk");
        write("disk", 0);
        write("disk", 2 * WRITE_BYTES);
        stop(old, signal);

        checkNextStart(quorum(images), images);
    }

    /// The lost server's child still has the old data, together with checksums that confirm it.
    @ParameterizedTest
    @ValueSource(ints = {2, 3})
    void the_previous_release_takes_over(int children) throws IOException {
        Path[] images = files(children);
        String exports = "";
        for (int child = 1; child < children; child++) {
            Lockstep _ = serve("export" + child, images[child].toString());
            exports += ":" + uri("export" + child);
        }
        String head = "quorum:%d/%d:".formatted(children - 1, children);
        Lockstep lost = serve("disk", head + images[0] + exports);
        write("disk", 0);
        assertEquals(0, lost.terminate());

        Lockstep successor = serve(previous, "successor", "-f raw " + head + uri("export0") + exports);
        assertServes("successor");
        write("successor", 0);
        assertEquals(0, successor.terminate());

        checkNextStart(head + images[0] + exports, images);
    }

    @ParameterizedTest
    @ValueSource(ints = {2, 3})
    void qemu_writes_between_two_starts(int children) throws IOException {
        Path[] images = files(children);
        Lockstep server = serve("disk", quorum(images));
        write("disk", 0);
        assertEquals(0, server.terminate());

        String options = IntStream.range(0, children)
                .mapToObj(it -> ",children.%1$d.driver=file,children.%1$d.filename=%2$s".formatted(it, images[it]))
                .collect(Collectors.joining("", "driver=quorum,vote-threshold=" + (children - 1), ""));
        Peer.run("qemu-io", "--image-opts", "-c", "write -P 7 32k 64k", options).expectSuccess();
        Arrays.fill(expected, 32 << 10, 96 << 10, (byte) 7);

        checkNextStart(quorum(images), images);
    }

    private Path[] files(int count) throws IOException {
        Path[] images = new Path[count];
        for (int child = 0; child < count; child++) {
            images[child] = file("image" + child);
        }
        return images;
    }

    private static String quorum(Path[] images) {
        return Stream.of(images)
                .map(Path::toString)
                .collect(Collectors.joining(":", "quorum:%d/%d:".formatted(images.length - 1, images.length), ""));
    }

    private static void stop(Lockstep server, String signal) {
        server.signal(signal);
        int _ = server.await();
    }

    private void checkNextStart(String quorum, Path[] images) throws IOException {
        Lockstep server = serve("disk", quorum);
        assertServes("disk");
        assertRepairsRot("disk", images);
        assertFalse(server.errors().contains("its checksum was wrong"), server::toString);
    }
}
