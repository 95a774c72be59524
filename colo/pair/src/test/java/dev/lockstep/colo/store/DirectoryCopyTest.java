package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.SpaceGuard;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class DirectoryCopyTest {
    private static final String SEGMENT = Segment.Span.of(1).fileName();
    private static final int BAD_OFFSET = (1 << 20) + 8192;

    private final byte[] content = new byte[(2 << 20) + 100];

    @TempDir
    Path from;

    @TempDir
    Path to;

    @BeforeEach
    void createSegment() throws IOException {
        Arrays.fill(content, (byte) 1);
        Files.setLastModifiedTime(Files.write(from.resolve(SEGMENT), content), FileTime.fromMillis(0));
    }

    private static int readWithBadSector(FileChannel source, ByteBuffer data, long offset) throws IOException {
        if (offset <= BAD_OFFSET && BAD_OFFSET < offset + data.remaining()) {
            throw new IOException("Input/output error");
        }
        return source.read(data, offset);
    }

    @Test
    void only_a_segment_is_copied_without_its_unreadable_page() throws IOException {
        DirectoryCopy copy = new DirectoryCopy(from, to, _ -> true, () -> false, DirectoryCopyTest::readWithBadSector);
        assertEquals(0, copy.copySealed(SpaceGuard.NONE));
        Arrays.fill(content, BAD_OFFSET, BAD_OFFSET + 4096, (byte) 0);
        assertArrayEquals(content, Files.readAllBytes(to.resolve(SEGMENT)));
        Path other = Files.write(from.resolve("clone.map"), content);
        assertEquals(
                "cannot read %s: Input/output error".formatted(other),
                assertThrows(IOException.class, copy::copyRest).getMessage());
    }

    @Test
    void a_cancelled_copy_leaves_the_replica_that_was_rebuilt_while_its_source_hung() throws IOException {
        AtomicBoolean isCancelled = new AtomicBoolean();
        DirectoryCopy copy = new DirectoryCopy(from, to, _ -> true, isCancelled::get, (source, data, offset) -> {
            if (!isCancelled.getAndSet(true)) {
                Files.delete(to.resolve(SEGMENT));
                Files.writeString(to.resolve(SEGMENT), "rebuilt");
            }
            return source.read(data, offset);
        });
        assertThrows(IOException.class, () -> copy.copySealed(SpaceGuard.NONE));
        assertEquals("rebuilt", Files.readString(to.resolve(SEGMENT)));
    }
}
