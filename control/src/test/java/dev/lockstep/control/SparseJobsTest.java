package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import java.nio.file.Files;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests that a job's work scales with the allocated data of a disk, not with its size.
class SparseJobsTest extends DaemonFixture {
    private static final long HUGE = 8L << 40;
    private static final long FAR = HUGE - (1 << 30);

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', textBlock = """
blockdev-backup | copy | 'target': 'copy', 'sync': 'full'
blockdev-backup | copy | 'target': 'copy', 'sync': 'top'
blockdev-backup | copy | 'target': 'copy', 'sync': 'incremental', 'bitmap': 'b'
blockdev-mirror | copy | 'target': 'copy', 'sync': 'full'
blockdev-mirror | copy | 'target': 'copy', 'sync': 'top'
block-commit    | base | 'base-node': 'base'
block-stream    | top  | 'speed': 0
""")
    @Slow
    void a_job_on_a_huge_empty_disk_ends_and_keeps_the_images_small(String command, String result, String arguments)
            throws Exception {
        addImage("base", "qcow2", HUGE, "'backing': null");
        addImage("top", "qcow2", HUGE, "'backing': 'base'");
        addImage("copy", "qcow2", HUGE, "'backing': null");

        export("guest", "top");
        run("block-dirty-bitmap-add", "{'node': 'top', 'name': 'b'}");
        write("guest", FAR, 3);

        boolean completes = command.endsWith("mirror") || command.endsWith("commit");
        assertEquals("", runJob(command, "'device': 'top', " + arguments, completes));

        export("result", result);
        assertEquals(3, read("result", FAR));
        for (String image : List.of("base", "top", "copy")) {
            assertTrue(Files.size(directory.resolve(image + ".img")) < 4 << 20, image);
        }
    }
}
