package dev.lockstep.colo.vm.qemu;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.Test;

class CheckpointParserTest {
    private static final int PAGES = 100;

    /// The offsets of fields in [#checkpoint].
    private static final int SEND_MESSAGE = 7;
    private static final int FIRST_SECTION = 8;
    private static final int FIRST_PAGE_FLAGS = 20;

    private final Random random = new Random(Seeds.get());
    private final ByteArrayOutputStream relayed = new ByteArrayOutputStream();

    /// Returns a checkpoint whose pages are filled with what looks like its end.
    private static byte[] checkpoint(long deviceBytes) {
        ByteBuffer stream = ByteBuffer.allocate(1 << 20).putInt(1).putInt(3);
        stream.put((byte) 0x03).putInt(2);
        stream.putLong(0x02)
                .put((byte) 6)
                .put("pc.ram".getBytes(StandardCharsets.US_ASCII))
                .put((byte) 0);
        for (long page = 1; page <= PAGES; page++) {
            stream.putLong(page << 12 | 0x28);
            for (int word = 0; word < 4096 / Long.BYTES; word++) {
                stream.putLong(0x10);
            }
        }
        stream.putLong(0x10).put((byte) 0x7e).putInt(2);
        stream.put((byte) 0x08).putShort((short) 11).putShort((short) 2).putShort((short) 0);
        stream.put((byte) 0).putInt(4).putLong(deviceBytes).put(new byte[300]);
        return Arrays.copyOf(stream.array(), stream.position());
    }

    /// Returns a cursor that receives the bytes in pieces of random size.
    private StreamCursor cursor(byte[] bytes) {
        InputStream pieces = new ByteArrayInputStream(bytes) {
            @Override
            public synchronized int read(byte[] target, int offset, int length) {
                return super.read(target, offset, Math.min(length, 1 + random.nextInt(1 << random.nextInt(13))));
            }

            @Override
            public synchronized int available() {
                return 0;
            }
        };
        return new StreamCursor(Channels.newChannel(pieces), Channels.newChannel(relayed));
    }

    @Test
    void everything_but_the_last_byte_of_each_checkpoint_is_relayed() throws IOException {
        byte[] one = checkpoint(300);
        byte[] two = ByteBuffer.allocate(2 * one.length).put(one).put(one).array();
        StreamCursor stream = cursor(two);
        for (int end : new int[] {one.length, two.length}) {
            CheckpointParser.readUpToLastByte(stream);
            stream.flush();
            assertArrayEquals(Arrays.copyOf(two, end - 1), relayed.toByteArray());
            stream.skip(1);
        }
    }

    @Test
    void a_truncated_checkpoint_is_never_complete() {
        byte[] whole = checkpoint(300);
        for (int missing = 1; missing < whole.length; missing += 1 + missing / 8) {
            StreamCursor stream = cursor(Arrays.copyOf(whole, whole.length - missing));
            assertThrows(EOFException.class, () -> CheckpointParser.readUpToLastByte(stream));
        }
    }

    @Test
    void another_format_is_named() {
        assertUnparsable(changed(SEND_MESSAGE, 9), "the message 9 instead of VMSTATE_SEND");
        assertUnparsable(changed(FIRST_SECTION, 4), "a section of type 0x04");
        assertUnparsable(changed(FIRST_PAGE_FLAGS, 0x40), "a page with the flags 0x040");
        assertUnparsable(checkpoint(0), "a device state of 0 bytes");
        assertUnparsable(checkpoint(-1), "a device state of -1 bytes");
    }

    private static byte[] changed(int offset, int value) {
        byte[] bytes = checkpoint(300);
        bytes[offset] = (byte) value;
        return bytes;
    }

    private void assertUnparsable(byte[] bytes, String cause) {
        Unsupported thrown = assertThrows(Unsupported.class, () -> CheckpointParser.readUpToLastByte(cursor(bytes)));
        assertTrue(String.valueOf(thrown.getMessage()).contains(cause), thrown::toString);
    }
}
