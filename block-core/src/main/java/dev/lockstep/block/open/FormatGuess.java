package dev.lockstep.block.open;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Set;
import org.slf4j.LoggerFactory;

/// The format of an image for which none is specified.
///
/// A guest can write any signature to a raw disk, but cannot change its name, its size or its kind of storage. Those
/// decide whether a signature counts. Under a [QemuLink], the first sector alone decides.
///
/// @param name the image's name in messages
/// @param signature the format whose header or footer the image has
/// @param rule the rule that has decided
public record FormatGuess(String name, ImageFormat signature, Rule rule) {
    /// The drivers of disks that have no file name. A guest may have written any of their bytes.
    private static final Set<String> DISK_DRIVERS = Set.of("nbd", "rbd");

    /// Raw disks are created in whole mebibytes. The file of another format ends wherever its contents do.
    private static final long DISK_UNIT_BYTES = 1 << 20;

    private static final ByteBuffer VHD_COOKIE = StandardCharsets.US_ASCII.encode("conectix");

    /// The rules, of which the first that applies decides.
    public enum Rule {
        /// A file `*.raw` has a signature and an odd size, so it is probably misnamed.
        MISNAMED,
        /// Any other file `*.raw` is raw.
        NAMED_RAW,
        /// A device or an export has a header, which its guest may have written.
        DISK_WITH_HEADER,
        /// A file ends like a fixed VHD, which a guest can imitate.
        FOOTER,
        /// The first sector decides.
        PROBED
    }

    /// Examines the bytes that a node provides.
    public static FormatGuess of(Graph graph, Node file) throws BlockException {
        String name = file.filename().isEmpty() ? file.device().description() : file.filename();
        Gate bytes = graph.connect(file, true);
        try {
            ImageFormat header = ImageFormat.probe(bytes, file.filename());
            if (QemuLink.isUsed()) {
                return new FormatGuess(name, header, Rule.PROBED);
            }
            List<Node> storage = storage(graph, file);
            boolean isDisk = storage.stream().allMatch(FormatGuess::isDisk);
            boolean isFixedVhd = header == ImageFormat.RAW && !isDisk && hasVhdFooter(bytes);
            ImageFormat signature = isFixedVhd ? ImageFormat.VPC : header;
            Rule rule;
            if (storage.stream().anyMatch(FormatGuess::isNamedRaw)) {
                boolean isOdd = bytes.size() % DISK_UNIT_BYTES != 0;
                rule = signature != ImageFormat.RAW && isOdd ? Rule.MISNAMED : Rule.NAMED_RAW;
            } else if (isDisk && header != ImageFormat.RAW) {
                rule = Rule.DISK_WITH_HEADER;
            } else {
                rule = isFixedVhd ? Rule.FOOTER : Rule.PROBED;
            }
            return new FormatGuess(name, signature, rule);
        } finally {
            graph.disconnect(bytes);
        }
    }

    /// Returns whether a file name declares a raw image.
    public static boolean isRawName(String name) {
        return name.toLowerCase(Locale.ROOT).endsWith(".raw");
    }

    /// Fails if a new image's name would make later commands take it for raw.
    public static void checkNewName(String name, String format) throws BlockException {
        if (isRawName(name) && Formats.isFormat(format) && !QemuLink.isUsed()) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    ("cannot create %s in the format %s: a file named *.raw is opened as raw. Give it another"
                                    + " extension, such as .%2$s")
                            .formatted(name, format));
        }
    }

    /// Returns the nodes that provide a node's bytes, below its filters and its quorum.
    private static List<Node> storage(Graph graph, Node node) {
        if (node.children().isEmpty() || Formats.isFormat(node.driver())) {
            return List.of(node);
        }
        Gate file = node.children().get("file");
        return (file == null ? node.children().values() : List.of(file))
                .stream()
                        .map(graph::target)
                        .filter(Objects::nonNull)
                        .flatMap(child -> storage(graph, child).stream())
                        .toList();
    }

    private static boolean isDisk(Node node) {
        return node.bare() instanceof FileDevice file
                ? file.sectorBytes() > 0
                : DISK_DRIVERS.contains(node.driver()) || Formats.isFormat(node.driver());
    }

    /// The name of a link's target counts too.
    private static boolean isNamedRaw(Node node) {
        try {
            return isRawName(node.filename())
                    || (node.bare() instanceof FileDevice
                            && isRawName(Path.of(node.filename()).toRealPath().toString()));
        } catch (IOException _) {
            // The file is open, but has no name.
            return false;
        }
    }

    private static boolean hasVhdFooter(Gate file) {
        if (file.size() <= SECTOR_BYTES) {
            return false;
        }
        ByteBuffer cookie = ByteBuffer.allocate(VHD_COOKIE.remaining());
        try {
            file.read(file.size() - SECTOR_BYTES, cookie.duplicate());
            return cookie.equals(VHD_COOKIE);
        } catch (BlockException _) {
            // An unreadable last sector must not prevent the salvage of the others.
            return false;
        }
    }

    /// Returns the most likely format, for a command that only describes the image.
    public ImageFormat likely() {
        return rule == Rule.NAMED_RAW ? ImageFormat.RAW : signature;
    }

    /// Returns the format with which the image is opened.
    ///
    /// @throws BlockException if it is in doubt
    public ImageFormat require() throws BlockException {
        if (isInDoubt()) {
            throw new BlockException(BlockException.Kind.INVALID, doubt());
        }
        return likely();
    }

    /// Logs a warning if the format is in doubt, or a signature is ignored.
    public void logDoubt() {
        if (isInDoubt() || likely() != signature) {
            LoggerFactory.getLogger(FormatGuess.class).warn(doubt());
        }
    }

    private boolean isInDoubt() {
        return rule != Rule.NAMED_RAW && rule != Rule.PROBED;
    }

    private String doubt() {
        String finding = switch (rule) {
            case NAMED_RAW -> "%s is taken as raw because of its name, but has the signature of a %s image";
            case MISNAMED ->
                "cannot determine the format of %s: it is named like a raw image, but looks like a %s image";
            case DISK_WITH_HEADER ->
                "cannot determine the format of %s: it has a %s header, which a guest may have written";
            case FOOTER -> "cannot determine the format of %s: it ends with the footer of a fixed VHD";
            case PROBED -> throw new IllegalStateException("the format is not in doubt");
        };
        return finding.formatted(name, signature.label())
                + (". Pass -f raw if a guest uses all its bytes as a disk, or -f %s if it was created in that format."
                                + " The option is -F for a second or backing image, and 'driver' or 'format' in QMP. For an"
                                + " existing overlay's backing file, run 'lockstep img rebase -u -b FILE -F FORMAT OVERLAY'")
                        .formatted(signature.label());
    }
}
