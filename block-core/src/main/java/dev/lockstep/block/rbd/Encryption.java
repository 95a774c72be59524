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

/// The format and password of an image that librbd encrypts.
///
/// @param parent the encryption of the clone's parent image; null if it is the same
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

    /// Resolves an option that names a secret.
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

    /// Loads the key of an `rbd_image_t`.
    ///
    /// @return a negated error number on failure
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

    /// Builds an `rbd_encryption_spec_t`: the format, and the address and size of its options.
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
