package dev.lockstep.block.rbd;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.OptionReader;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// How the library unlocks an image that Ceph has encrypted.
///
/// @param parent how the image is unlocked of which this is a clone; null if the same way
record Encryption(
        Format format, ByteBuffer password, @Nullable Encryption parent) {
    /// An `rbd_encryption_algorithm_t`. Loading an image ignores it.
    private static final long AES_256 = 1;

    /// A `rbd_encryption_format_t`.
    enum Format {
        LUKS(0),
        LUKS2(1),
        LUKS_ANY(2);

        private final int number;

        Format(int number) {
            this.number = number;
        }
    }

    /// Finds the password that an option names.
    interface Passwords {
        byte[] of(OptionReader options, String key) throws BlockException;
    }

    /// Reads the group `encrypt`, or returns null if it is empty.
    static @Nullable Encryption read(OptionReader options, Passwords passwords) throws BlockException {
        return options.has("format")
                ? new Encryption(
                        options.choice("format", Format.class, Format.LUKS),
                        ByteBuffer.wrap(passwords.of(options, "key-secret")),
                        read(options.group("parent"), passwords))
                : null;
    }

    /// Unlocks an image, a `rbd_image_t`.
    ///
    /// @return minus an error number if that failed
    long load(Librbd api, long image) throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            if (parent == null) {
                long[] only = spec(arena);
                return api.call("rbd_encryption_load", image, only[0], only[1], only[2]);
            }
            LongStream.Builder specs = LongStream.builder();
            int count = 0;
            for (Encryption next = this; next != null; next = next.parent) {
                Arrays.stream(next.spec(arena)).forEach(specs);
                count++;
            }
            long list = arena.allocateFrom(JAVA_LONG, specs.build().toArray()).address();
            return api.call("rbd_encryption_load2", image, list, count);
        }
    }

    /// Writes a new LUKS header with AES-256 to an image.
    ///
    /// @return a negated error number on failure
    long writeHeader(Librbd api, long image) throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            long[] spec = spec(arena);
            return api.call("rbd_encryption_format", image, spec[0], spec[1], spec[2]);
        }
    }

    /// A `rbd_encryption_spec_t`: the format, and where its options are, and how long.
    private long[] spec(Arena arena) {
        int length = password.remaining();
        long text = arena.allocate(length)
                .copyFrom(MemorySegment.ofBuffer(password))
                .address();
        long[] options = format == Format.LUKS_ANY ? new long[] {text, length} : new long[] {AES_256, text, length};
        long address = arena.allocateFrom(JAVA_LONG, options).address();
        return new long[] {format.number, address, (long) options.length * Long.BYTES};
    }
}
