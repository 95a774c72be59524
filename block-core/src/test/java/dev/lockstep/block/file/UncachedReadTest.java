package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.CopyBuffers;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class UncachedReadTest {
    @Test
    void returns_the_data_for_any_alignment_and_zeroes_in_the_last_sector(@TempDir Path directory) throws IOException {
        byte[] data = new byte[(1 << 20) - 100];
        new Random(1).nextBytes(data);
        ByteBuffer padded = ByteBuffer.wrap(Arrays.copyOf(data, 1 << 20));
        Path file = Files.write(directory.resolve("disk"), data);
        ByteBuffer memory = CopyBuffers.allocate(2 << 20);
        try (FileDevice device = FileDevice.open(FileOptions.of(file))) {
            for (int offset : new int[] {0, 5, 8192}) {
                for (int position : new int[] {0, 7, 4096}) {
                    for (int length : new int[] {100, 4096, 300_000, padded.limit() - offset}) {
                        byte[] stale = new byte[length];
                        Arrays.fill(stale, (byte) 1);
                        memory.clear().put(position, stale).position(position).limit(position + length);

                        PageCache.bypassing(() -> device.read(offset, memory));

                        assertEquals(0, memory.remaining());
                        assertEquals(padded.slice(offset, length), memory.position(position));
                    }
                }
            }
        }
    }
}
