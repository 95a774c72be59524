package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.graph.Gate;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests pull backups that export an overlay of the disk, as those of libvirt do.
class FleecingTest extends DaemonFixture {
    private static final String BACKUP = "'job-id': 'j', 'auto-dismiss': false, 'device': 'disk', 'target': 'scratch'";

    @BeforeEach
    void addDisk() throws Exception {
        addFile("disk", SIZE);
        addFile("scratch.img", 0);
        assertEquals("", create("'driver': 'qcow2', 'file': 'scratch.img', 'size': " + SIZE));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_read_that_has_passed_the_overlay_does_not_see_a_later_write(boolean isJob) throws Exception {
        add("slow", "raw", "'file': 'disk'");
        add("scratch", "qcow2", "'file': 'scratch.img', 'backing': 'slow'");
        if (isJob) {
            run("blockdev-backup", "{%s, 'sync': 'none'}".formatted(BACKUP));
        } else {
            add("filter", "copy-before-write", "'file': 'disk', 'target': 'scratch'");
        }
        export("guest", isJob ? "disk" : "filter");
        Gate reading = edge("slow", "file");
        // An export would first try a non-blocking read, which is also in flight for a moment.
        Gate user = daemon.graph().connect(Objects.requireNonNull(daemon.graph().node("scratch")), true);
        FutureTask<Byte> view = new FutureTask<>(() -> DiskModel.read(user, 0, 512)[0]);
        FutureTask<Integer> guest = new FutureTask<>(() -> {
            write("guest", 0, 1);
            return 0;
        });
        reading.shut();
        try {
            Thread.ofPlatform().start(view);
            await().pollInterval(Duration.ofMillis(2))
                    .until(() -> edge("scratch", "backing").inFlight() > 0);
            Thread.ofPlatform().start(guest);
            assertThrows(TimeoutException.class, () -> guest.get(200, TimeUnit.MILLISECONDS));
        } finally {
            reading.open();
        }
        assertEquals(0, guest.get());
        assertEquals((byte) 0, view.get());
        daemon.graph().disconnect(user);
    }

    @ParameterizedTest
    @ValueSource(strings = {"none", "full"})
    void the_view_fails_once_the_backup_has_failed(String sync) throws Exception {
        addFailingScratch();
        export("guest", "disk");
        write("guest", 0, 1);
        run("blockdev-backup", "{%s, 'sync': '%s'}".formatted(BACKUP, sync));
        if (sync.equals("full")) {
            awaitStatus("concluded");
        }
        write("guest", 0, 2);
        export("view", "scratch");
        assertThrows(BlockException.class, () -> read("view", 0));

        assertNotEquals("", dismiss());
        run("blockdev-backup", "{%s, 'sync': 'none'}".formatted(BACKUP));
        assertEquals(2, read("view", 0));
    }

    @Test
    void a_view_that_outlives_its_job_fails() throws Exception {
        add("scratch", "qcow2", "'file': 'scratch.img', 'backing': 'disk'");
        export("guest", "disk");
        run("blockdev-backup", "{%s, 'sync': 'none'}".formatted(BACKUP));
        export("view", "scratch");
        run("job-cancel", "{'id': 'j'}");
        assertNotEquals("", dismiss());
        write("guest", 0, 1);
        assertThrows(BlockException.class, () -> read("view", 0));

        run(
                "blockdev-reopen",
                "{'options': [{'driver': 'qcow2', 'node-name': 'scratch', 'file': 'scratch.img', 'backing': 'disk', 'l2-cache-size': 2097152}]}");
        assertThrows(BlockException.class, () -> read("view", 0));

        addFile("other", SIZE);
        run("blockdev-backup", "{%s, 'sync': 'none'}".formatted(BACKUP.replace("scratch", "other")));
        assertThrows(BlockException.class, () -> read("view", 0));
        run("job-cancel", "{'id': 'j'}");
        assertNotEquals("", dismiss());
        assertThrows(BlockException.class, () -> read("view", 0));
    }

    @Test
    void an_unused_target_can_be_read_after_a_cancellation() throws Exception {
        add("scratch", "qcow2", "'file': 'scratch.img', 'backing': 'disk'");
        run("blockdev-backup", "{%s, 'sync': 'none'}".formatted(BACKUP));
        run("job-cancel", "{'id': 'j'}");
        assertNotEquals("", dismiss());
        export("view", "scratch");
        assertEquals(0, read("view", 0));
    }

    private void addFailingScratch() throws Exception {
        add(
                "full",
                "blkdebug",
                "'image': 'scratch.img', 'inject-error': [{'event': 'write_aio', 'errno': 28, 'once': true}]");
        add("scratch", "qcow2", "'file': 'full', 'backing': 'disk'");
    }

    private Gate edge(String node, String role) {
        return Objects.requireNonNull(
                Objects.requireNonNull(daemon.graph().node(node)).children().get(role));
    }
}
