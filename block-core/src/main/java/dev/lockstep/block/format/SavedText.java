package dev.lockstep.block.format;

import dev.lockstep.block.text.TextFile;

/// Decodes a text file.
///
/// @deprecated use [TextFile], which also reports errors by line
@Deprecated
public final class SavedText {
    private SavedText() {}

    /// Decodes UTF-8, or UTF-16 with a byte order mark. Undecodable bytes become U+FFFD.
    public static String of(byte... bytes) {
        return new String(bytes, TextFile.decode("", bytes).charset()).replace("\ufeff", "");
    }
}
