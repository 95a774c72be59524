package dev.lockstep.nbd;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite.Report;
import dev.lockstep.block.file.ImageSite.Trait;
import dev.lockstep.block.text.ControlCharacters;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The private commands with which a client reaches the site of an exported image, in the order of their codes.
/// docs/nbd-quorum-extension.md specifies them.
public enum SiteCommand {
    INSPECT,
    OPEN_READ,
    OPEN_WRITE,
    READ,
    WRITE,
    FLUSH,
    CLOSE,
    CLAIM,
    DELETE,
    READ_CHECKSUMS,
    WRITE_CHECKSUMS,
    ZERO_CHECKSUMS;

    /// The item of `NBD_OPT_GO` that requests the extension.
    public static final int INFO_ITEM = 0x4c51;

    /// The reply to `NBD_OPT_GO` that grants the extension.
    public static final int GRANTED = 0x4c53_5101;

    /// The longest read or write, in bytes.
    public static final int PAYLOAD_BYTES_MAX = 256 << 10;

    /// The unit of the positions of the commands for checksums, in bytes.
    public static final int SECTOR_BYTES = 512;

    private static final int FIRST_CODE = 0x4c00;
    private static final int TEXT_BYTES_MAX = 1024;
    private static final int REPORT_BYTES = 4096;
    private static final SiteCommand[] BY_CODE = values();

    /// Returns the command with a code, or null.
    public static @Nullable SiteCommand of(int code) {
        return code >= FIRST_CODE && code < FIRST_CODE + BY_CODE.length ? BY_CODE[code - FIRST_CODE] : null;
    }

    /// Whether a code belongs to a command of this extension whose reply has data, as that of `NBD_CMD_READ` has.
    public static boolean returnsData(int code) {
        return (code >= INSPECT.code() && code <= READ.code()) || code == READ_CHECKSUMS.code();
    }

    /// Whether a code belongs to a command of this extension that has a payload, as `NBD_CMD_WRITE` has.
    public static boolean hasPayload(int code) {
        return code == WRITE.code() || code == WRITE_CHECKSUMS.code() || code == ZERO_CHECKSUMS.code();
    }

    /// Whether the command reads or writes any number of bytes up to [#PAYLOAD_BYTES_MAX].
    public boolean isTransfer() {
        return this == READ || this == WRITE || this == READ_CHECKSUMS || this == WRITE_CHECKSUMS;
    }

    /// Returns the number of the command on the wire.
    @SuppressWarnings("EnumOrdinal")
    public int code() {
        return FIRST_CODE + ordinal();
    }

    /// Returns the length in bytes that a request must have, unless it is a read or a write.
    public int fixedLength() {
        return switch (this) {
            case INSPECT -> REPORT_BYTES;
            case OPEN_READ, OPEN_WRITE, ZERO_CHECKSUMS -> Long.BYTES;
            default -> 0;
        };
    }

    /// Encodes the reply to [#INSPECT] into a buffer of its length. A text that is too long is sent as empty.
    public static void encode(Report report, ByteBuffer reply) {
        reply.putShort(
                (short) report.traits().stream().mapToInt(SiteCommand::bitOf).sum());
        for (String text :
                new String[] {report.version().identity(), report.version().modified(), report.handle()}) {
            byte[] bytes = text.getBytes(UTF_8);
            int length = bytes.length > TEXT_BYTES_MAX ? 0 : bytes.length;
            reply.putShort((short) length).put(bytes, 0, length);
        }
        reply.put(new byte[reply.remaining()]);
    }

    /// Decodes the reply to [#INSPECT].
    ///
    /// @throws IllegalArgumentException if a text is too long
    public static Report decode(ByteBuffer reply) {
        short flags = reply.getShort();
        Set<Trait> traits =
                Stream.of(Trait.values()).filter(it -> (flags & bitOf(it)) != 0).collect(Collectors.toSet());
        return new Report(new FileVersion(text(reply), text(reply)), text(reply), traits);
    }

    @SuppressWarnings("EnumOrdinal")
    private static int bitOf(Trait trait) {
        return 1 << trait.ordinal();
    }

    private static String text(ByteBuffer reply) {
        int length = Short.toUnsignedInt(reply.getShort());
        if (length > TEXT_BYTES_MAX) {
            throw new IllegalArgumentException("a text of %d bytes".formatted(length));
        }
        byte[] bytes = new byte[length];
        reply.get(bytes);
        return ControlCharacters.escape(new String(bytes, UTF_8));
    }
}
