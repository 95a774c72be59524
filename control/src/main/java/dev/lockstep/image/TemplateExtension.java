package dev.lockstep.image;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.UnknownExtension;

/// The qcow2 header extension in which a kept overlay records its template, as the text `VERSION CHECKSUM NAME`.
///
/// @param version changes with the template's files, and only saves computing the checksum again; empty if unknown
/// @param checksum `SIZE:SHA256`, or empty for a template on a web server
/// @param name the overlay's backing file at that time. A rebase changes that name, and so ends the record
public record TemplateExtension(String version, String checksum, String name) {
    private static final int TYPE = 0x4c53544d;

    /// Returns an overlay's record, whose fields are empty if it has none.
    public static TemplateExtension of(Header header) {
        return header.unknownExtensions().stream()
                .filter(it -> it.type() == TYPE)
                .map(it -> UTF_8.decode(it.data()).toString().split(" ", 3))
                .filter(fields -> fields.length == 3)
                .map(fields -> new TemplateExtension(fields[0], fields[1], fields[2]))
                .findFirst()
                .orElse(new TemplateExtension("", "", ""));
    }

    /// Returns the form in which the header stores the record.
    public UnknownExtension encode() {
        return new UnknownExtension(TYPE, UTF_8.encode(String.join(" ", version, checksum, name)));
    }

    /// Returns whether there is a checksum, and it is of a template of this size.
    public boolean isOfSize(long bytes) {
        return checksum.startsWith(bytes + ":");
    }

    /// Fails if an image is a kept overlay that names a whole disk as its backing file, but was created on a part of
    /// it.
    public static void requireWholeBacking(Node image) throws BlockException {
        Gate backing = image.children().get("backing");
        if (backing == null || !(image.bare() instanceof Qcow2Device qcow2)) {
            return;
        }
        TemplateExtension stored = of(qcow2.header());
        boolean isWhole = stored.checksum.isEmpty() ? qcow2.size() >= backing.size() : stored.isOfSize(backing.size());
        // The commit of an enlarged overlay gives the template the overlay's size.
        if (!isWhole
                && qcow2.size() != backing.size()
                && stored.name.equals(qcow2.header().backingFile())) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    ("%s was created on a template of another size than its backing file, such as a partition of it."
                                    + " To correct that name, serve the template with --keep-overlays and the same -P"
                                    + " or -o as before, and connect the overlay's client once. If you have resized the"
                                    + " template instead, pass another path to it to 'lockstep img rebase -u -b'")
                            .formatted(image.filename()));
        }
    }
}
