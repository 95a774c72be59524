package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.LongUnaryOperator;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The location of a descriptor: a whole file, or a range in a sparse extent.
///
/// @param bytes its size, or 0 if the extent has no descriptor
record DescriptorText(HostFile file, long start, long bytes) {
    /// Returns the location of a descriptor that is a file of its own.
    static DescriptorText whole(HostFile file) {
        return new DescriptorText(file, 0, file.size());
    }

    Descriptor read() throws BlockException {
        return Descriptor.parse(file.description(), contents(), start > 0);
    }

    private byte[] contents() throws BlockException {
        if (start < 0 || bytes < 0 || bytes > Descriptor.BYTES_MAX) {
            throw Descriptor.invalid(
                    file.description(),
                    "its size of %d bytes or its offset %d is out of range".formatted(bytes, start));
        }
        byte[] contents = new byte[(int) bytes];
        file.read(start, ByteBuffer.wrap(contents));
        return contents;
    }

    /// Replaces the content ID in place and syncs, so that child images can detect the modification.
    void changeIdentity() throws BlockException {
        replace("CID", old -> {
            // With as many significant digits, the new ID also fits where a child has recorded the old one.
            long limit = 1L << (4 * Long.toHexString(old).length());
            long id = old;
            while (id == old) {
                id = ThreadLocalRandom.current().nextLong(limit / 16, limit - 1);
            }
            return id;
        });
    }

    /// Records in place the ID that [#changeIdentity] has given to the parent, and syncs.
    void setParentCid(long id) throws BlockException {
        replace("parentCID", _ -> id);
    }

    private void replace(String key, LongUnaryOperator update) throws BlockException {
        // One character for each byte, so that an index is an offset.
        String text = new String(contents(), StandardCharsets.ISO_8859_1);
        String line = "(?i)(?:^|[\\r\\n])[^\\w#\\r\\n]*%s[^\\w\\r\\n]+(?:0x)?([0-9a-f]{1,8})\\b".formatted(key);
        Matcher found = Pattern.compile(line).matcher(text);
        if (found.find()) {
            String digits = Long.toHexString(update.applyAsLong(Descriptor.number(found.group(1))));
            String id = "0".repeat(found.group(1).length() - digits.length()) + digits;
            file.write(start + found.start(1), ByteBuffer.wrap(id.getBytes(StandardCharsets.ISO_8859_1)));
            file.sync();
        }
    }
}
