package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteRecord;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the direct writes that an event loop submits.
class DirectWritesTest {
    /// A write to a full pipe waits within `io_submit`, as one to a FUSE file system does.
    @Test
    void a_submission_that_blocks_pauses_the_records_of_its_file(@TempDir Path directory) throws Exception {
        String fifo = directory.resolve("fifo").toString();
        assertEquals(0, new ProcessBuilder("mkfifo", fifo).start().waitFor());
        int fd = Posix.open(fifo, Posix.O_RDWR | Posix.O_CLOEXEC, 0);
        InlineWrites pauses = new InlineWrites();
        WriteRecord record = new WriteRecord();
        ByteBuffer data = ByteBuffer.allocateDirect(2 << 20);
        var written = new DirectWrites(pauses).start(record, fd, 0, data);
        assertTrue(pauses.allowsWriteAt(System.nanoTime()));

        Process reader = new ProcessBuilder("sh", "-c", "exec <\"$0\"; sleep 0.4; cat >/dev/null", fifo).start();
        record.send();

        assertFalse(pauses.allowsWriteAt(System.nanoTime()));
        assertTrue(written.await());
        assertEquals(0, Posix.close(fd));
        assertEquals(0, reader.waitFor());
        assertEquals(0, data.position());
    }
}
