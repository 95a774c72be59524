package dev.lockstep.colo.vm.qemu;

import java.io.IOException;

/// Finds the end of a checkpoint in QEMU's migration stream.
///
/// The guest chooses the bytes of its pages, so the end cannot be searched for.
public final class CheckpointParser {
    private static final int SECTIONS_END = 0x00;
    private static final int SECTION_PART = 0x02;
    private static final int SECTION_LAST = 0x03;
    private static final int COMMAND = 0x08;
    private static final int SECTION_FOOTER = 0x7e;

    private static final int PAGE_BYTES = 4096;

    // The flags in the low bits of a page's address.
    private static final int UNIFORM_PAGE = 0x02;
    private static final int PAGE = 0x08;
    private static final int PAGES_END = 0x10;
    private static final int SAME_BLOCK = 0x20;

    private CheckpointParser() {}

    /// Consumes one checkpoint except for its last byte, and waits for that byte. The standby QEMU
    /// changes nothing in its guest until it has it.
    ///
    /// @throws Unsupported if the stream has another format
    public static void readUpToLastByte(StreamCursor stream) throws IOException {
        expect(stream, ColoMessage.CHECKPOINT_REQUEST);
        expect(stream, ColoMessage.VMSTATE_SEND);
        for (int kind = (int) stream.number(1); kind != SECTIONS_END; kind = (int) stream.number(1)) {
            switch (kind) {
                case SECTION_PART, SECTION_LAST -> {
                    stream.skip(Integer.BYTES);
                    skipPages(stream);
                }
                case SECTION_FOOTER -> stream.skip(Integer.BYTES);
                case COMMAND -> {
                    stream.skip(Short.BYTES);
                    stream.skip(stream.number(Short.BYTES));
                }
                default -> throw unparsable("a section of type 0x%02x".formatted(kind));
            }
        }
        expect(stream, ColoMessage.VMSTATE_SIZE);
        long deviceBytes = stream.number(Long.BYTES);
        if (deviceBytes < 1 || deviceBytes > Integer.MAX_VALUE) {
            throw unparsable("a device state of %d bytes".formatted(deviceBytes));
        }
        stream.skip(deviceBytes - 1);
        int _ = stream.await(1);
    }

    private static void skipPages(StreamCursor stream) throws IOException {
        while (true) {
            int flags = (int) (stream.number(Long.BYTES) & (PAGE_BYTES - 1));
            if (flags == PAGES_END) {
                return;
            }
            int kind = flags & ~SAME_BLOCK;
            if (kind != PAGE && kind != UNIFORM_PAGE) {
                throw unparsable("a page with the flags 0x%03x".formatted(flags));
            }
            if ((flags & SAME_BLOCK) == 0) {
                stream.skip(stream.number(1));
            }
            stream.skip(kind == PAGE ? PAGE_BYTES : 1);
        }
    }

    private static void expect(StreamCursor stream, ColoMessage expected) throws IOException {
        long number = stream.number(Integer.BYTES);
        if (!expected.is(number)) {
            throw unparsable("the message %d instead of %s".formatted(number, expected));
        }
    }

    private static Unsupported unparsable(String found) {
        return new Unsupported(
                "cannot parse QEMU's migration stream, which has %s; use a tested QEMU version with its default migration settings"
                        .formatted(found));
    }
}
