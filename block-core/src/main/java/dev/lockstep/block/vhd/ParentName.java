package dev.lockstep.block.vhd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Fields;
import java.nio.ByteBuffer;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;

/// Reads the parent's path from the header of a differencing VHD.
final class ParentName {
    private static final int LOCATORS = 576;
    private static final int LOCATOR_BYTES = 24;
    private static final int LOCATORS_END = LOCATORS + 8 * LOCATOR_BYTES;
    private static final int NAME = 64;
    private static final int NAME_BYTES = 512;

    /// The locator code `W2ru`: a UTF-16 path relative to the image's directory.
    private static final int RELATIVE = 0x57327275;

    /// Longer locators are ignored.
    private static final int PATH_BYTES_MAX = 8192;

    private ParentName() {}

    /// Returns the relative path if there is one. Otherwise returns the file name, which is looked up
    /// in the image's directory.
    static String of(Fields header) throws BlockException {
        for (int at = LOCATORS; at < LOCATORS_END; at += LOCATOR_BYTES) {
            long length = header.u32(at + 8);
            if (header.u32(at) == RELATIVE && length > 0 && length <= PATH_BYTES_MAX) {
                ByteBuffer path = ByteBuffer.allocate((int) length);
                header.file().read(Math.max(0, header.u64(at + 16)), path);
                return relative(path.array(), StandardCharsets.UTF_16LE);
            }
        }
        byte[] name = new byte[NAME_BYTES];
        header.bytes().get(NAME, name);
        String whole = relative(name, StandardCharsets.UTF_16BE);
        return whole.substring(whole.lastIndexOf('/') + 1);
    }

    private static String relative(byte[] bytes, Charset charset) {
        String path = new String(bytes, charset);
        int end = path.indexOf('\0');
        path = (end < 0 ? path : path.substring(0, end)).replace('\\', '/');
        return path.startsWith("./") ? path.substring(2) : path;
    }
}
