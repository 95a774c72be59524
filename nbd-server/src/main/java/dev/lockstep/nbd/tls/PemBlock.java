package dev.lockstep.nbd.tls;

import dev.lockstep.block.text.TextFile;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// One `BEGIN`/`END` block of a PEM file, or the whole of a DER file.
///
/// Blocks may be indented, wrapped at any width, or joined without a line break. Text between
/// blocks is ignored.
final class PemBlock {
    /// Large enough for the revocation list of a big certificate authority.
    private static final int FILE_BYTES_MAX = 64 << 20;

    /// The first byte of every DER certificate and revocation list.
    private static final int DER_SEQUENCE = 0x30;

    private static final Pattern BOUNDARY = Pattern.compile("-----(BEGIN|END)\\h([A-Z0-9#\\h]{1,64})-----");

    private final String location;
    private final String label;
    private final boolean hasHeaders;
    private final byte[] content;

    private PemBlock(String location, String label, boolean hasHeaders, byte[] content) {
        this.location = location;
        this.label = label;
        this.hasHeaders = hasHeaders;
        this.content = content;
    }

    /// Returns the blocks of a file in their order.
    ///
    /// @throws IOException if the file cannot be read, or a block is incomplete or not Base64
    static List<PemBlock> read(Path file) throws IOException {
        byte[] bytes = TextFile.bytes(file, FILE_BYTES_MAX);
        String text = TextFile.decode(file.toString(), bytes).lenientText();
        List<PemBlock> blocks = new ArrayList<>();
        Matcher boundary = BOUNDARY.matcher(text);
        int line = 1;
        int counted = 0;
        while (boundary.find()) {
            for (; counted < boundary.start(); counted++) {
                line += text.charAt(counted) == '\n' ? 1 : 0;
            }
            String location = "%s, line %d".formatted(file, line);
            String label = boundary.group(2);
            int start = boundary.end();
            if (!boundary.group(1).equals("BEGIN")
                    || !boundary.find()
                    || !boundary.group().equals("-----END %s-----".formatted(label))) {
                throw new IOException("%s: the %s block is incomplete; copy it again with its BEGIN and END lines"
                        .formatted(location, label));
            }
            blocks.add(parse(location, label, text.substring(start, boundary.start())));
        }
        boolean der = blocks.isEmpty() && bytes.length > 0 && bytes[0] == DER_SEQUENCE;
        return der ? List.of(new PemBlock(file.toString(), "", false, bytes)) : blocks;
    }

    private static PemBlock parse(String location, String label, String body) throws IOException {
        boolean hasHeaders = body.contains("Proc-Type:");
        try {
            return new PemBlock(location, label, hasHeaders, hasHeaders ? new byte[0] : TextFile.base64(body));
        } catch (IllegalArgumentException e) {
            throw new IOException("%s: the %s block is not valid Base64; copy it again".formatted(location, label), e);
        }
    }

    /// Returns the text after `BEGIN`, or an empty string for a DER file.
    String label() {
        return label;
    }

    boolean isDer() {
        return label.isEmpty();
    }

    boolean isPrivateKey() {
        return label.endsWith("PRIVATE KEY");
    }

    /// Returns whether the block has the headers of OpenSSL's legacy encryption.
    boolean hasHeaders() {
        return hasHeaders;
    }

    byte[] content() {
        return content.clone();
    }

    InputStream stream() {
        return new ByteArrayInputStream(content);
    }

    /// Returns an exception that reports `problem` at the block's first line.
    IOException error(String problem, Exception cause) {
        return new IOException("%s: %s: %s".formatted(location, problem, cause.getMessage()), cause);
    }
}
