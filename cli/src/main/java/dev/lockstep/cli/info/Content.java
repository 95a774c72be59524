package dev.lockstep.cli.info;

import dev.lockstep.block.filter.probe.ImageFormat;
import java.io.IOException;
import java.io.OutputStream;
import java.lang.ProcessBuilder.Redirect;
import java.nio.charset.StandardCharsets;
import org.jspecify.annotations.Nullable;

/// Identifies the content of a disk with the program `file`, as nbdinfo does. Without that program it recognises
/// only Lockstep's image formats.
final class Content {
    /// The number of bytes inspected, as in nbdinfo.
    static final int PROBE_BYTES = 8192;

    private Content() {}

    /// Describes a disk that begins with these bytes, or returns null if the content is unknown.
    static @Nullable String of(byte[] head) {
        try {
            return identifyWithFile(head);
        } catch (IOException _) {
            ImageFormat format = ImageFormat.of(head);
            return format == ImageFormat.RAW ? null : format.label() + " image";
        }
    }

    private static @Nullable String identifyWithFile(byte[] head) throws IOException {
        Process file = new ProcessBuilder("file", "-b", "-")
                .redirectError(Redirect.DISCARD)
                .start();
        try (OutputStream input = file.getOutputStream()) {
            input.write(head);
        } catch (IOException _) {
            // `file` may exit before it has read all input.
        }
        String words = new String(file.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        return words.isBlank() ? null : words.strip().replace('\n', ' ');
    }
}
