package dev.lockstep.cli.img;

import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.image.FormatFacts;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.LuksFacts;
import dev.lockstep.image.OverlayFacts;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.image.QedFacts;
import dev.lockstep.image.TableFacts;
import dev.lockstep.qmp.Json;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// What can be told about one image.
///
/// @param spec what its user calls it
/// @param bytes the length of the guest's disk
/// @param allocatedBytes the space that its file takes, or -1 if nobody knows
/// @param known more of it, if it has a format that tells more
public record ImageFacts(
        ImageSpec spec,
        String format,
        long bytes,
        long allocatedBytes,
        @Nullable FormatFacts known) {
    private static final String JSON_NAME = "json:";
    private static final String FILE = "file:";

    /// Looks at an image.
    ///
    /// @param forceShare others may be writing to it
    public static ImageFacts of(ImageSpec spec, boolean forceShare) throws BlockException {
        Inherited inherited = Images.inherited(true, "writeback", forceShare);
        try (Holder holder = Holder.open(spec, inherited);
                HeldImage image = new HeldImage(spec, holder, inherited)) {
            return switch (holder.format()) {
                case "qcow2" -> of(spec, holder, QcowFacts.read(holder.gate()));
                case "qed" -> of(spec, holder, QedFacts.read(holder.gate()));
                case "luks" -> of(spec, holder, LuksFacts.read(holder.gate()));
                case "overlay" -> of(spec, holder, new OverlayFacts(DurableStore.header(holder.gate())));
                case "raw" -> new ImageFacts(spec, "raw", holder.gate().size(), holder.allocatedBytes(), null);
                default -> {
                    DiskFormat.Image open = image.open();
                    long bytes = open.device().size();
                    yield new ImageFacts(
                            spec, holder.format(), bytes, image.allocatedBytes(), new TableFacts(bytes, open.facts()));
                }
            };
        }
    }

    private static ImageFacts of(ImageSpec spec, Holder holder, FormatFacts facts) {
        return new ImageFacts(spec, holder.format(), facts.bytes(), holder.allocatedBytes(), facts);
    }

    /// Looks at an image and all images below it.
    static List<ImageFacts> chain(ImageSpec top, boolean forceShare) throws BlockException {
        List<ImageFacts> images = new ArrayList<>();
        List<String> names = new ArrayList<>();
        for (@Nullable ImageSpec next = top;
                next != null;
                next = images.getLast().backing()) {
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

    /// The backing file's name as it is recorded, or null.
    @Nullable
    String backingFile() {
        return known == null ? null : known.backingFile();
    }

    /// The image below it, or null: what its user's options say, or else what is recorded, relative
    /// to this image's folder. A name that says its driver itself has the last word.
    @Nullable
    ImageSpec backing() throws BlockException {
        Option said = spec.tree().find("backing");
        if (said instanceof Options tree) {
            return new ImageSpec(JSON_NAME + JsonOptions.text(tree), null, false, spec.objects());
        }
        if (said instanceof Option.Text(String node)) {
            throw new BlockException(
                    Kind.INVALID, "%s: the backing node '%s' does not exist".formatted(spec.text(), node));
        }
        if (said instanceof Option.Nothing) {
            return null;
        }
        String recorded = backingFile();
        if (known == null || recorded == null) {
            return null;
        }
        String name = fullBackingName(recorded);
        String format = name.startsWith(JSON_NAME) ? null : known.backingFormat();
        return new ImageSpec(name, format, false, spec.objects());
    }

    /// What a name that is recorded in it, or could be, means.
    String fullBackingName(String recorded) {
        return ImageName.relativeTo(file(), recorded);
    }

    /// The name of its file, or what its user calls it if the options name none.
    String file() {
        return isTree() && spec.tree().find("file.filename") instanceof Option.Text(String path) ? path : spec.text();
    }

    private boolean isTree() {
        return spec.dotted() || spec.text().startsWith(JSON_NAME);
    }

    /// What its user calls it, or the file's name if that is all that the options say of it.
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

    /// `ImageInfo`.
    ObjectNode json() {
        ObjectNode facts = Json.object();
        facts.put("filename", name());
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

    /// The same for people.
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

    /// The length of its clusters, or 0 if it has none.
    public int clusterBytes() {
        return known == null ? 0 : known.clusterBytes();
    }

    /// Where the state of a machine would be stored, which is beyond the disk, or 0.
    public long stateOffset() {
        return known == null ? 0 : known.stateOffset();
    }

    /// What is specific to its format, for people.
    public String specificText() {
        ObjectNode specific = known == null ? null : known.specific();
        return specific == null ? "" : "Format specific information:\n" + TextOutput.of(specific, 1);
    }

    private static void line(StringBuilder text, String name, String value) {
        text.append(name).append(": ").append(value).append('\n');
    }
}
