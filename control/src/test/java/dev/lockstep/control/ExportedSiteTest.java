package dev.lockstep.control;

import static java.util.Objects.requireNonNull;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.file.Files;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Which of the daemon's exports offer the site of their image.
class ExportedSiteTest extends DaemonFixture {
    private static final int SIZE = 1 << 20;

    @Test
    void a_whole_image_has_a_site_and_only_a_raw_one_a_time() throws Exception {
        addFile("a", SIZE);
        add("raw", "raw", "'file': 'a'");
        run("object-add", "{'qom-type': 'throttle-group', 'id': 'g'}");
        add("slow", "throttle", "'throttle-group': 'g', 'file': 'raw'");
        addImage("q", "qcow2", SIZE, "");
        export("slow", "slow");
        export("q", "q");
        try (RemoteDevice raw = daemon.connect("slow");
                RemoteDevice qcow2 = daemon.connect("q")) {
            assertEquals(version("a"), requireNonNull(raw.site()).inspect(true).version());
            ImageSite site = requireNonNull(qcow2.site());
            assertEquals(version("q.img").withoutTime(), site.inspect(true).version());
            site.openState(4096).close();
            assertEquals(4096, Files.size(directory.resolve("q.img.quorum")));
        }
    }

    private FileVersion version(String name) throws Exception {
        return FileVersion.of(directory.resolve(name));
    }

    @Test
    void other_exports_have_none() throws Exception {
        for (String name : List.of("a", "b", "c", "d")) {
            addFile(name, SIZE);
        }
        add("window", "raw", "'file': 'a', 'offset': 4096");
        add("memory", "memory", "'size': 4096");
        add("quorum", "quorum", "'vote-threshold': 1, 'children': ['b', 'c']");
        add("colo", "replication", "'mode': 'primary', 'file': 'd'");
        for (String name : List.of("window", "memory", "quorum", "colo", "d")) {
            run("block-export-add", "{'type': 'nbd', 'id': '%s', 'node-name': '%s'}".formatted(name, name));
            try (RemoteDevice client = daemon.connect(name)) {
                assertNull(client.site(), name);
            }
        }
    }

    @Test
    void the_site_follows_a_mirror() throws Exception {
        addFile("a", SIZE);
        addFile("b", SIZE);
        export("e", "a");
        try (RemoteDevice client = daemon.connect("e");
                BlockDevice old = requireNonNull(client.site()).openState(4096)) {
            ImageSite site = requireNonNull(client.site());
            run(
                    "blockdev-mirror",
                    "{'job-id': 'j', 'auto-dismiss': false, 'device': 'a', 'target': 'b', 'sync': 'full'}");
            awaitStatus("ready");
            old.flush();
            run("job-complete", "{'id': 'j'}");
            assertEquals("", dismiss());

            assertThrows(BlockException.class, old::flush);
            assertEquals(version("b"), site.inspect(true).version());
            site.openState(4096).close();
            assertTrue(Files.exists(directory.resolve("b.quorum")));
        }
    }

    @Test
    void a_file_that_has_taken_the_name_of_the_image_is_not_reported() throws Exception {
        addFile("a", SIZE);
        export("e", "a");
        Files.move(directory.resolve("a"), directory.resolve("renamed"));
        Files.createFile(directory.resolve("a"));
        try (RemoteDevice client = daemon.connect("e")) {
            ImageSite site = requireNonNull(client.site());
            assertEquals(FileVersion.UNKNOWN, site.inspect(true).version());
            assertThrows(BlockException.class, () -> site.openState(4096));
            assertFalse(Files.exists(directory.resolve("a.quorum")));
        }
    }
}
