package dev.lockstep.csi;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.Digests;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.csi.wire.Csi;
import java.util.HexFormat;
import java.util.regex.Pattern;

/// The cluster's names for the names that an orchestrator chooses. They are stored, so these rules must not change.
///
/// The ID of a volume is its name in the cluster, and that of a snapshot is `VOLUME@NAME`.
final class Ids {
    /// Keeps a request from adopting a volume or a snapshot that the operator has created.
    private static final String PREFIX = ClaimOwner.CSI_PREFIX;

    /// A name that is used as it is. It has no dot, and leaves room for the prefix and the mark of a source.
    private static final Pattern PLAIN = Pattern.compile("[A-Za-z0-9_-]{1,45}");

    private static final int READABLE_CHARS_MAX = 20;
    private static final String SOURCE_MARK = ".from-";
    private static final String CLONING = "csi.clone-";

    private Ids() {}

    /// Returns the name of a snapshot, or of a volume that begins empty.
    static String of(String name) {
        if (PLAIN.matcher(name).matches()) {
            return PREFIX + name;
        }
        String readable = name.replaceAll("[^A-Za-z0-9_-]", "_");
        return PREFIX + readable.substring(0, Math.min(readable.length(), READABLE_CHARS_MAX)) + "." + hash(name, 24);
    }

    /// Returns the name of a volume. It identifies the source, which the cluster forgets when the copy is complete.
    static String of(String name, Csi.ContentSource source) {
        String origin = source.hasSnapshot()
                ? source.getSnapshot().getId()
                : source.getVolume().getId();
        return of(name) + (origin.isEmpty() ? "" : SOURCE_MARK + hash(origin, 8));
    }

    /// Returns a volume's name without the mark of its source.
    static String withoutSource(String volume) {
        return volume.replaceFirst(Pattern.quote(SOURCE_MARK) + "\\p{XDigit}{8}$", "");
    }

    /// Returns the name of the temporary snapshot from which a clone is copied.
    static String cloningSnapshot(String clone) {
        return CLONING + hash(clone, 24);
    }

    static boolean isCloningSnapshot(String name) {
        return name.startsWith(CLONING);
    }

    private static String hash(String text, int digits) {
        return HexFormat.of().formatHex(Digests.sha256().digest(text.getBytes(UTF_8)), 0, digits / 2);
    }
}
