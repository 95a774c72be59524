package dev.lockstep.nbd;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite.Report;
import java.nio.ByteBuffer;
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
    DELETE;

    /// The item of `NBD_OPT_GO` that requests the extension.
    public static final int INFO_ITEM = 0x4c51;

    /// The reply to `NBD_OPT_GO` that grants the extension.
    public static final int GRANTED = 0x4c53_5101;

    /// The longest read or write, in bytes.
    public static final int PAYLOAD_BYTES_MAX = 256 << 10;

    private static final int FIRST_CODE = 0x4c00;
    private static final int TEXT_BYTES_MAX = 1024;
    private static final int REPORT_BYTES = 4096;
    private static final int OPENED_BYTES = 8;
    private static final SiteCommand[] BY_CODE = values();

    /// Returns the command with a code, or null.
    public static @Nullable SiteCommand of(int code) {
        return code >= FIRST_CODE && code < FIRST_CODE + BY_CODE.length ? BY_CODE[code - FIRST_CODE] : null;
    }

    /// Whether a code belongs to a command of this extension whose reply has data, as that of `NBD_CMD_READ` has.
    public static boolean returnsData(int code) {
        return code >= INSPECT.code() && code <= READ.code();
    }

    /// Returns the number of the command on the wire.
    @SuppressWarnings("EnumOrdinal")
    public int code() {
        return FIRST_CODE + ordinal();
    }

    /// Returns the length in bytes that a request must have, unless it is a read or a write.
    public int fixedLength() {
        return this == INSPECT ? REPORT_BYTES : returnsData(code()) ? OPENED_BYTES : 0;
    }

    /// Encodes the reply to [#INSPECT] into a buffer of its length. A text that is too long is sent as empty.
    public static void encode(Report report, ByteBuffer reply) {
        reply.putShort((short) ((report.holdsState() ? 1 : 0) | (report.isTransient() ? 2 : 0)));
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
        return new Report(new FileVersion(text(reply), text(reply)), text(reply), (flags & 1) != 0, (flags & 2) != 0);
    }

    private static String text(ByteBuffer reply) {
        int length = Short.toUnsignedInt(reply.getShort());
        if (length > TEXT_BYTES_MAX) {
            throw new IllegalArgumentException("a text of %d bytes".formatted(length));
        }
        byte[] bytes = new byte[length];
        reply.get(bytes);
        return new String(bytes, UTF_8).replaceAll("\\p{Cntrl}", " ");
    }
}
