package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.image.ContainerFile;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.FormatFacts;
import dev.lockstep.image.HeldImage;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.qmp.Json;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The information that `img info` shows for one image.
///
/// @param spec the image as the user specified it
/// @param bytes the virtual disk size
/// @param allocatedBytes the disk usage, or -1 if unknown
/// @param known format-specific information, or null
/// @param referrer describes it for the policy on names
public record ImageFacts(
        ImageSpec spec,
        String format,
        long bytes,
        long allocatedBytes,
        @Nullable FormatFacts known,
        Referrer referrer) {
    private static final String JSON_NAME = "json:";
    private static final String FILE = "file:";

    /// Reads an image's header.
    ///
    /// @param forceShare whether other processes may be writing to it
    public static ImageFacts of(ImageSpec spec, boolean forceShare) throws BlockException {
        Inherited inherited = Images.inherited(true, "writeback", forceShare);
        try (ContainerFile container = ContainerFile.open(spec, inherited, ImageFacts::likelyFormat);
                HeldImage image = new HeldImage(spec, container, inherited)) {
            FormatFacts facts = image.inspect();
            long bytes = facts == null ? container.gate().size() : facts.bytes();
            return new ImageFacts(
                    spec, container.format(), bytes, image.allocatedBytes(), facts, container.referrer(facts));
        }
    }

    private static ImageFormat likelyFormat(FormatGuess guess) {
        guess.logDoubt();
        return guess.likely();
    }

    /// Reads the headers of an image and its backing chain.
    static List<ImageFacts> chain(ImageSpec top, boolean forceShare) throws BlockException {
        List<ImageFacts> images = new ArrayList<>();
        List<String> names = new ArrayList<>();
        for (@Nullable ImageSpec next = top;
                next != null;
                next = images.getLast().backing(true)) {
            if (names.contains(next.text())) {
                throw new BlockException(
                        Kind.INVALID, "the backing chain of %s has a loop at %s".formatted(top.text(), next.text()));
            }
            ChainLimit.check(images.size() + 1);
            images.add(of(next, forceShare));
            names.add(next.text());
        }
        return images;
    }

    /// Returns the recorded backing file name, or null.
    @Nullable
    String backingFile() {
        return known == null ? null : known.backingFile();
    }

    /// Returns the backing image, or null. Fails if this image's name for it must not be followed.
    @Nullable
    ImageSpec backing(boolean isOnlyRead) throws BlockException {
        return spec.backing(file(), known, name -> Drivers.NAMES.check(referrer, name, isOnlyRead));
    }

    /// Resolves a backing file name against this image's directory.
    String fullBackingName(String recorded) {
        return ImageName.relativeTo(file(), recorded);
    }

    /// Returns the image's file name, or the user's text if the options name no file.
    String file() {
        if (isTree() && spec.tree().find("file.url") instanceof Option.Text(String url)) {
            return url;
        }
        return isTree() && spec.tree().find("file.filename") instanceof Option.Text(String path) ? path : spec.text();
    }

    private boolean isTree() {
        return spec.dotted() || spec.text().startsWith(JSON_NAME);
    }

    /// Returns the user's text, or the file name if the options specify nothing else.
    private String name() {
        if (!isTree()) {
            return spec.text().startsWith(FILE) ? spec.text().substring(FILE.length()) : spec.text();
        }
        Options tree = spec.tree();
        Options file = tree.find("file") instanceof Options child ? child : Options.EMPTY;
        boolean plain =
                tree.without("driver").without("file").without("read-only").isEmpty()
                        && file.without("driver").without("filename").isEmpty();
        return plain && file.find("filename") instanceof Option.Text(String path) ? path : spec.text();
    }

    /// Returns QEMU's `ImageInfo` object.
    ObjectNode json() {
        ObjectNode facts = Json.object();
        facts.put("filename", Urls.redact(name()));
        facts.put("format", format);
        facts.put("virtual-size", bytes);
        if (allocatedBytes >= 0) {
            facts.put("actual-size", allocatedBytes);
        }
        if (known == null) {
            facts.put("dirty-flag", false);
        } else {
            known.addTo(facts, format, this::fullBackingName);
        }
        return facts;
    }

    /// Returns the human-readable output.
    String text() {
        StringBuilder text = new StringBuilder();
        line(text, "image", name());
        line(text, "file format", format);
        line(text, "virtual size", Sizes.human(bytes) + " (" + bytes + " bytes)");
        line(text, "disk size", allocatedBytes < 0 ? "unavailable" : Sizes.human(allocatedBytes));
        if (known == null) {
            return text.toString();
        }
        if (known.isEncrypted()) {
            line(text, "encrypted", "yes");
        }
        if (known.clusterBytes() > 0) {
            line(text, "cluster_size", Integer.toString(known.clusterBytes()));
        }
        if (known.isDirty()) {
            line(text, "cleanly shut down", "no");
        }
        String backing = known.backingFile();
        if (backing != null) {
            String full = fullBackingName(backing);
            boolean same = full.equals(backing);
            line(text, "backing file", same ? backing : backing + " (actual path: " + full + ")");
            String backingFormat = known.backingFormat();
            if (backingFormat != null) {
                line(text, "backing file format", backingFormat);
            }
        }
        if (!known.snapshots().isEmpty()) {
            text.append(SnapshotTable.of(known.snapshots()));
        }
        return text.append(specificText()).toString();
    }

    /// Returns the cluster size in bytes, or 0 if the format has no clusters.
    public int clusterBytes() {
        return known == null ? 0 : known.clusterBytes();
    }

    /// Returns the offset past the end of the disk at which VM state is stored, or 0.
    public long stateOffset() {
        return known == null ? 0 : known.stateOffset();
    }

    /// Returns the human-readable format-specific information.
    public String specificText() {
        ObjectNode specific = known == null ? null : known.specific();
        return specific == null ? "" : "Format specific information:\n" + TextOutput.of(specific, 1);
    }

    private static void line(StringBuilder text, String name, String value) {
        text.append(name).append(": ").append(Urls.redact(value)).append('\n');
    }
}
