package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Random;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class DeltaTest {
    private static final int BLOCK = 4096;
    private static final int SIZE = (2 << 20) + 512;

    private static byte[] content(BlockDevice disk) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate((int) disk.size());
        disk.read(0, bytes);
        return bytes.array();
    }

    @Test
    void exactly_the_differing_blocks_are_counted_and_copied() throws IOException {
        Random random = new Random(Seeds.get());
        Gate source = new Gate(new MemoryDevice(SIZE));
        Gate target = new Gate(new MemoryDevice(SIZE));
        source.write(SIZE - 1, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        for (int round = 0; round < 30; round++) {
            byte[] data = new byte[random.nextInt(1, 50_000)];
            random.nextBytes(data);
            int offset = random.nextInt(SIZE - data.length);
            for (Gate disk : List.of(List.of(source), List.of(target), List.of(source, target))
                    .get(round % 3)) {
                disk.write(offset, ByteBuffer.wrap(data), WriteFlag.NONE);
            }
        }
        byte[] wanted = content(source);
        byte[] found = content(target);
        long differing = IntStream.range(0, SIZE)
                .filter(it -> wanted[it] != found[it])
                .map(it -> it / BLOCK)
                .distinct()
                .count();

        Delta delta = Delta.between(source, target);
        assertEquals(differing * BLOCK, delta.bytes());
        delta.write(source, target);
        assertArrayEquals(wanted, content(target));
    }

    @Test
    void an_unreadable_block_differs() throws IOException {
        Gate source = new Gate(new MemoryDevice(BLOCK));
        source.write(0, ByteBuffer.allocate(BLOCK), WriteFlag.NONE);
        Gate unreadable = new Gate(new FilterDevice(source) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                throw new BlockException(BlockException.Kind.IO, "lost");
            }
        });
        assertEquals(0, Delta.nonZeroBytes(source));
        assertEquals(BLOCK, Delta.between(source, unreadable).bytes());
    }
}
