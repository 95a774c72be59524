package dev.lockstep.control.ondemand;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.nbd.Exports.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The images in a directory, by their file names. Neither a link nor a name inside an image may lead out of it.
public final class ImageDirectory implements DiskSource {
    /// The names that are not served: paths, hidden files, side files, unfinished files, and VMDK's extents.
    private static final Pattern EXCLUDED = Pattern.compile("(?s)|.*/.*|\\..*|.*\\.(lockstep|repagent)(\\..*)?"
            + "|.*\\.(bad|bitmaps|crc|damaged|data|dirty|new|origin|partial(-\\d+)?|quorum|regions|restoring|overlays"
            + "|sequence|state|switched|tmp)"
            + "|.*-(flat|delta|sesparse|[fs]\\d{3,})\\.vmdk");

    private static final Duration LOOKUP_TIMEOUT = Duration.ofSeconds(3);

    private final Path directory;
    private final Options common;
    private final ImageOpener opener;

    /// Fails unless the directory can be listed and the options are valid.
    ///
    /// @param common the options of every image, without its file
    public ImageDirectory(Path directory, Options common, ImageOpener opener) throws IOException {
        this.directory = directory.toRealPath();
        this.common = common;
        this.opener = opener;
        try (var _ = Files.newDirectoryStream(directory)) {
            opener.drivers().check(tree(this.directory.resolve("image")), opener.defaults());
        }
    }

    @Override
    public List<String> names() throws IOException {
        requireResponse(directory);
        return FileCalls.call(() -> {
            try (Stream<Path> files = Files.list(directory)) {
                return files.map(it -> it.getFileName().toString())
                        .filter(this::isListed)
                        .sorted()
                        .toList();
            }
        });
    }

    private boolean isListed(String name) {
        try {
            return find(name) != null;
        } catch (IOException _) {
            // The cause is logged when a client asks for this name.
            return false;
        }
    }

    @Override
    public List<Disk> storedDisks() throws IOException {
        List<Disk> disks = new ArrayList<>();
        for (String name : names()) {
            Stream.ofNullable(find(name)).forEach(disks::add);
        }
        return disks;
    }

    @Override
    public @Nullable Disk find(String name, Peer peer) throws IOException {
        return find(name);
    }

    /// The key is the file's identity, so links share an image, and a replaced file is opened again.
    private @Nullable Disk find(String name) throws IOException {
        if (EXCLUDED.matcher(name).matches()) {
            return null;
        }
        try {
            Path path = directory.resolve(name);
            requireResponse(path);
            return FileCalls.call(() -> Files.isRegularFile(path))
                    ? FileCalls.call(() -> disk(name, path.toRealPath()))
                    : null;
        } catch (InvalidPathException _) {
            return null;
        }
    }

    private Disk disk(String name, Path file) throws IOException {
        if (!file.startsWith(directory)
                || EXCLUDED.matcher(file.getFileName().toString()).matches()) {
            throw new IOException(
                    "it is a link to %s, which is not an image in %s; move the image there".formatted(file, directory));
        }
        return new Disk(Files.readAttributes(file, BasicFileAttributes.class).fileKey(), name, () -> open(file));
    }

    /// However many clients ask for a file that hangs, it holds one thread.
    private static void requireResponse(Path path) throws IOException {
        if (!FileCalls.testWithin(path, LOOKUP_TIMEOUT, () -> path.toFile().length() >= 0)) {
            throw new IOException("%s does not respond; check its drive".formatted(path));
        }
    }

    private Gate open(Path file) throws IOException {
        Options tree = tree(file);
        int mode = (int) Files.getAttribute(file, "unix:mode");
        ImageOpener permitted = (mode & 0222) == 0 || BaseRule.isProtected(tree) ? opener.readOnly() : opener;
        NamedImage.check(tree, permitted.defaults().readOnly() ? NamedImage.Use.READ : NamedImage.Use.SERVE);
        return permitted.open(tree, opener.drivers().with(Drivers.NAMES.confinedTo(directory)), _ -> {});
    }

    private Options tree(Path file) {
        Options tree = ImageOpener.withFile(common, file);
        if (common.find("driver") instanceof Option.Text(String format)) {
            return ImageName.withFormat(tree, format);
        }
        // QEMU's probing, which a link keeps, would let a client choose the format.
        return QemuLink.isUsed() && FormatGuess.isRawName(file.toString()) ? ImageName.withFormat(tree, "raw") : tree;
    }
}
