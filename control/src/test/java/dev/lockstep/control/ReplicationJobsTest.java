package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Jobs, snapshots and dirty bitmaps on a running COLO secondary neither damage its checkpoint nor miss one.
class ReplicationJobsTest extends DaemonFixture {
    private static final int LAST = SIZE - (64 << 10);
    private static final String JOB = "{'job-id': 'j', 'auto-dismiss': false, 'sync': 'full', ";

    @BeforeEach
    void startSecondary() throws Exception {
        addFile("disk", SIZE);
        addImage("hidden", "qcow2", SIZE, "'backing': 'disk'");
        addImage("active", "qcow2", SIZE, "'backing': 'hidden'");
        add("replica", "replication", "'mode': 'secondary', 'top-id': 'top', 'file': 'active'");
        add("top", "quorum", "'vote-threshold': 1, 'read-pattern': 'fifo', 'children': ['replica']");
        export("primary", "disk");
        export("guest", "top");
        addFile("copy", SIZE);
        run("xen-set-replication", "{'enable': true, 'primary': false}");
    }

    private void checkpoint() throws Exception {
        run("xen-colo-do-checkpoint", "{}");
    }

    private void failOver(String state) throws Exception {
        run("xen-set-replication", "{'enable': false, 'primary': false, 'failover': true}");
        await().until(() -> run("query-replication", "{}").at("/0/state").asString(), state::equals);
    }

    private int lastOfCopy() throws Exception {
        return Files.readAllBytes(directory.resolve("copy"))[LAST];
    }

    @ParameterizedTest
    @ValueSource(strings = {"active", "hidden"})
    void the_images_stay_in_place(String image) throws Exception {
        addImage("overlay", "qcow2", SIZE, "'backing': null");
        write("primary", 0, 1);
        for (String command : new String[] {
            "blockdev-snapshot {'node': '#', 'overlay': 'overlay'}",
            "blockdev-snapshot-sync {'node-name': '#', 'snapshot-node-name': 'new', 'snapshot-file': '@new'}",
            "block-stream {'job-id': 'j', 'device': '#'}",
            "block-commit {'job-id': 'j', 'device': '#'}",
            "blockdev-mirror " + JOB + "'device': '#', 'target': 'copy'}",
            "blockdev-mirror " + JOB + "'device': 'replica', 'target': 'copy', 'replaces': '#'}",
            "blockdev-mirror " + JOB + "'device': 'copy', 'target': '#'}",
            "blockdev-backup " + JOB + "'device': '#', 'target': 'copy', 'discard-source': true}",
            "blockdev-backup " + JOB + "'device': 'copy', 'target': '#'}"
        }) {
            String[] words = command.replace("#", image).split(" ", 2);
            assertRejected("is the active or hidden disk", words[0], words[1]);
        }
        checkpoint();
        write("primary", 0, 2);
        failOver("committed");
        assertEquals(1, read("guest", 0));
    }

    @Test
    void a_reopen_does_not_detach_the_guest_from_the_checkpoint() throws Exception {
        String reopen =
                "{'options': [{'driver': 'qcow2', 'node-name': '%1$s', 'file': '%1$s.img', 'backing': '%2$s'}]}";
        write("primary", 0, 1);
        assertRejected("is the active or hidden disk", "blockdev-reopen", reopen.formatted("active", "hidden"));
        assertRejected("is the active or hidden disk", "blockdev-reopen", reopen.formatted("hidden", "copy"));
        run("blockdev-reopen", reopen.formatted("hidden", "disk"));
        checkpoint();
        write("primary", 0, 2);
        assertEquals(1, read("guest", 0));
    }

    @ParameterizedTest
    @CsvSource({
        "blockdev-mirror, full, top",
        "blockdev-backup, none, top",
        "blockdev-backup, none, active",
        "blockdev-backup, none, hidden"
    })
    void a_copy_of_the_guests_disk_does_not_span_a_checkpoint(String command, String sync, String node)
            throws Exception {
        write("primary", LAST, 1);
        checkpoint();
        run(command, JOB.replace("full", sync) + "'device': '" + node + "', 'target': 'copy'}");
        write("primary", LAST, 2);
        assertRejected("Wait for that job", "xen-colo-do-checkpoint", "{}");
        assertRejected("Wait for that job", "xen-set-replication", "{'enable': false, 'primary': false}");
        assertEquals(1, read("guest", LAST));
        run("job-cancel", "{'id': 'j'}");
        String _ = dismiss();
        checkpoint();
        assertEquals(2, read("guest", LAST));
    }

    @ParameterizedTest
    @CsvSource({"active, committed", "hidden, commit-failed"})
    void a_backup_has_the_checkpoint_despite_a_failover(String image, String state) throws Exception {
        write("primary", 0, 1);
        write("primary", LAST, 1);
        checkpoint();
        run("blockdev-backup", JOB + "'device': '" + image + "', 'target': 'copy', 'speed': 1}");
        write("primary", 0, 2);
        write("guest", LAST, 3);
        failOver(state);
        run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
        assertEquals("", dismiss());
        assertEquals(1, Files.readAllBytes(directory.resolve("copy"))[0]);
        assertEquals(1, lastOfCopy());
        failOver("committed");
        assertEquals(1, read("guest", 0));
        assertEquals(3, read("guest", LAST));
    }

    @ParameterizedTest
    @ValueSource(strings = {"top", "hidden"})
    void an_incremental_backup_has_the_changes_of_a_checkpoint(String node) throws Exception {
        write("primary", LAST, 1);
        run("block-dirty-bitmap-add", "{'node': '" + node + "', 'name': 'b'}");
        checkpoint();
        assertEquals(
                "",
                runJob(
                        "blockdev-backup",
                        "'device': '" + node + "', 'target': 'copy', 'sync': 'incremental', 'bitmap': 'b'",
                        false));
        assertEquals(1, lastOfCopy());
    }
}
