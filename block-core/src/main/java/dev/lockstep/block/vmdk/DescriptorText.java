package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.text.TextFile;
import java.nio.ByteBuffer;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The location of a descriptor: a whole file, or a range in a sparse extent.
///
/// @param bytes its size, or 0 if the extent has no descriptor
record DescriptorText(HostFile file, long start, long bytes) {
    private static final Pattern CID =
            Pattern.compile("(?i)(?:^|[\\r\\n])[^\\w#\\r\\n]*CID[^\\w\\r\\n]+(?:0x)?([0-9a-f]{1,8})\\b");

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
        byte[] contents = contents();
        Charset detected = TextFile.decode("", contents).charset();
        // In these encodings every character before the ID has the same width.
        Charset charset = detected.equals(StandardCharsets.UTF_8) ? StandardCharsets.ISO_8859_1 : detected;
        String text = new String(contents, charset);
        Matcher found = CID.matcher(text);
        if (found.find()) {
            // The new ID has the same number of digits and no leading zero, which QEMU would drop.
            long limit = 1L << (4 * found.group(1).length());
            String id = found.group(1);
            while (id.equalsIgnoreCase(found.group(1))) {
                id = Long.toHexString(ThreadLocalRandom.current().nextLong(limit / 16, limit - 1));
            }
            file.write(
                    start + text.substring(0, found.start(1)).getBytes(charset).length,
                    ByteBuffer.wrap(id.getBytes(charset)));
            file.sync();
        }
    }
}
