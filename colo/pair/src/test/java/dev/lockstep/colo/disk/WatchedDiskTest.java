package dev.lockstep.colo.disk;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class WatchedDiskTest {
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void an_abandoned_write_does_not_store_what_its_caller_has_put_into_the_buffer_since(boolean isDurable)
            throws BlockException {
        Semaphore thaw = new Semaphore(0);
        MemoryDevice image = new MemoryDevice(4096);
        WatchedDisk watch = new WatchedDisk(Duration.ofMinutes(1), true, _ -> {}, null, () -> {});
        WatchedDisk.Device disk = watch.watch(new FilterDevice(image) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                thaw.acquireUninterruptibly();
                child.write(offset, source, flags);
            }
        });
        ByteBuffer buffer = ByteBuffer.allocate(512).put(0, (byte) 1);
        Pending write = disk.startWrite(0, buffer, isDurable ? WriteFlag.DURABLE : WriteFlag.NONE);
        await().until(thaw::hasQueuedThreads);
        disk.abandon();
        assertThrows(BlockException.class, write::await);

        buffer.put(0, (byte) 2);
        thaw.release();
        watch.awaitOverdueRequests();

        ByteBuffer stored = ByteBuffer.allocate(512);
        image.read(0, stored);
        assertEquals(1, stored.get(0));
    }
}
