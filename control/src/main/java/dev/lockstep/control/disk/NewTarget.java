package dev.lockstep.control.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.control.quorum.ChildFormatter;
import dev.lockstep.control.quorum.ChildOptions;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewOverlayImage.Below;
import dev.lockstep.image.NewRaw;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.image.switches.CopyClaim;
import dev.lockstep.image.switches.ImagePlace;
import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.DirectoryStream;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The image that a move or a snapshot creates.
///
/// A new file is named `NAME.ID.partial` until it is complete. It keeps that name as a hard link until the disk has
/// switched, which proves after a crash that `NAME` may be replaced. Existing storage has a [CopyClaim] instead.
final class NewTarget implements Closeable {
    private static final AtomicLong COUNT = new AtomicLong();

    private final DiskServer server;
    private final DiskRequest request;
    private final DiskOperation operation;
    private final List<Node> chain;
    private final Options storage;
    private final String name;
    private final Path path;
    private final Path partial;
    private final CopyClaim claim;
    private final String node = "disk-image-" + COUNT.incrementAndGet();
    private boolean isNewFile;
    private boolean isRenamed;
    private boolean isClaimed;

    NewTarget(DiskServer server, DiskRequest request, DiskOperation operation, List<Node> chain) throws IOException {
        this.server = server;
        this.request = request;
        this.operation = operation;
        this.chain = chain;
        if (request.image() == null || request.image().startsWith("json:")) {
            throw new IOException("the new image needs a file name or a URI");
        }
        name = request.image();
        storage = ChildOptions.storage(QuorumTree.child(name));
        claim = new CopyClaim(server.name(chain.getFirst()), ImagePlace.locate(storage));
        path = Path.of(name).toAbsolutePath();
        partial = Path.of(
                "%s.%08x.partial".formatted(path, server.name(chain.getFirst()).hashCode()));
    }

    boolean isServed() throws IOException {
        Node top = server.chain(request.disk()).getFirst();
        return top.name().equals(node)
                || (DiskServer.isSame(name, server.name(top))
                        && (request.format() == null
                                || server.parts(top).anyMatch(it -> it.driver().equals(request.format()))));
    }

    /// Returns the options of the present image, with the new storage and format.
    ///
    /// @param hasBacking whether the new image gets a backing image
    Options options(boolean hasBacking) throws IOException {
        Node top = chain.getFirst();
        boolean isMove = request.type() == DiskRequest.Type.MOVE;
        Options old;
        try {
            old = new ChildOptions(server.graph(), server.nodes()).moved(null, top, storage, false);
        } catch (BlockException e) {
            if (isMove && !request.force()) {
                throw new IOException(
                        "the new image would lack the quorum or filter below the present one. Use `lockstep quorum replace`, or `move --force`",
                        e);
            }
            operation.note("The new image lacks the quorum or filter below the old one.");
            old = server.nodes().policies(top).with("driver", "raw").with("file", storage);
        }
        if (ChildOptions.driver(old).equals("raw")
                && old.find("file") instanceof Options below
                && Formats.isFormat(ChildOptions.driver(below))) {
            old = below;
        }
        String present =
                Formats.isFormat(ChildOptions.driver(old)) && !top.driver().equals("overlay")
                        ? ChildOptions.driver(old)
                        : "raw";
        Option secret = request.decrypt()
                ? null
                : new TargetRules(server.names(), server.nodes(), server.objects())
                        .secret(top)
                        .orElse(null);
        String extension = name.substring(name.lastIndexOf('.') + 1);
        String format = ImageName.hasProtocol(name)
                ? (secret == null ? "raw" : "luks")
                : extension.equals("raw") || Formats.isFormat(extension) ? extension : present;
        // A move never gives a file another format than its extension has.
        boolean isNamed = format.equals(extension) ? isMove || format.equals("qed") : isMove && format.equals("qed");
        format = Objects.requireNonNullElse(request.format(), !hasBacking || isNamed ? format : "qcow2");
        if (hasBacking
                ? !Set.of("qcow2", "qed").contains(format)
                : !format.equals("raw") && !Formats.isFormat(format)) {
            throw new IOException("the new image cannot have the format '%s'%s. Try qcow2"
                    .formatted(format, hasBacking ? ", as it needs a backing image" : ""));
        }
        FormatGuess.checkNewName(name, format);
        Map<String, Option> kept =
                new LinkedHashMap<>(old.without("size").without("encrypt").values());
        if (!format.equals(ChildOptions.driver(old))) {
            kept.keySet().retainAll(NodeNames.COMMON);
        }
        Options image = new Options(kept)
                .with("driver", format)
                .with("file", old.find("file") instanceof Options file ? file : old);
        return secret == null || DiskServer.secret(image).isPresent()
                ? image
                : TargetRules.withSecret(image, format, secret);
    }

    /// Creates the image, and opens it. A snapshot's overlay gets its backing node only at the switch.
    Node create(Options options, @Nullable Node base) throws IOException {
        Node top = chain.getFirst();
        boolean isMove = request.type() == DiskRequest.Type.MOVE;
        Below backing = base == null ? null : server.nodes().nodeNames().asBacking(base);
        long bytes = top.device().size();
        Options image = backing == null ? options : options.with("backing", new Option.Nothing());
        if (server.files(server.graph().nodes()).stream().anyMatch(file -> DiskServer.isSame(name, file))) {
            throw new IOException("the server is using %s. Choose another name".formatted(name));
        }
        server.nodes().switches().requireOutsidePair(options);
        long space = Long.MAX_VALUE;
        if (!ImageName.hasProtocol(name) && (!Files.exists(path, LinkOption.NOFOLLOW_LINKS) || isLinked())) {
            createFile();
        } else {
            long size = checkStorage();
            space = NewFile.of(name, Inherited.NOTHING).isResizable() ? space : size;
        }
        empty(ChildOptions.driver(image).equals("raw") ? bytes : 0);
        if (!isNewFile) {
            claim.take();
            isClaimed = true;
        }
        Options settings = backing == null
                ? Options.EMPTY
                : Options.EMPTY.with("backing_file", relative(backing.file())).with("backing_fmt", backing.format());
        new ChildFormatter(server.graph(), server.nodes(), server.drivers(), server.objects(), chain, settings)
                .plan(ChildOptions.withoutTuning(image), name, bytes)
                .run();
        Node opened = server.nodes()
                .open((isMove && base != null ? options.with("backing", base.name()) : image).with("node-name", node));
        noteShortage(opened, space);
        if (opened.device().size() > bytes && backing == null) {
            server.graph().remove(opened);
            Options window = ChildOptions.driver(image).equals("raw")
                    ? image
                    : server.nodes().policies(top).with("driver", "raw").with("file", image);
            opened = server.nodes()
                    .open(window.with("size", new Option.Whole(bytes)).with("node-name", node));
        }
        server.parts(opened).forEach(part -> part.setFilledThinly(isMove));
        if (isNewFile) {
            hide();
        }
        return opened;
    }

    /// Fails unless the existing storage may be overwritten, and returns its size in bytes. Changes nothing.
    private long checkStorage() throws IOException {
        server.names().exports().requireForeign(storage);
        try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, server.drivers())) {
            Gate target = opened.connect(false);
            new BlankCheck(request.force() || claim.exists(), "--force", operation).requireBlank(target, name);
            return target.size();
        }
    }

    /// Reports storage that fills up before the disk does. The estimate allows for the tables and the headers.
    private void noteShortage(Node image, long space) throws BlockException {
        if (!image.driver().equals("raw") && !image.driver().equals("luks")) {
            long bytes = image.device().size();
            int cluster = image.bare() instanceof Qcow2Device qcow2
                    ? QcowFacts.of(qcow2).clusterBytes()
                    : 64 << 10;
            // A cluster needs up to 16 bytes in a table, and up to 8 for its reference count.
            long needed = bytes + Math.ceilDiv(bytes, cluster) * 24 + 8L * cluster;
            if (space < needed) {
                operation.note(
                        "%s cannot hold the whole disk as %s: it has %d bytes, and about %d are needed. Enlarge it before it is full, or writes will fail."
                                .formatted(name, image.driver(), space, needed));
            }
        }
    }

    /// Replaces a file's content with a hole, or erases the first sector of a device or an export.
    private void empty(long bytes) throws IOException {
        NewFile.Undoing _ =
                NewFile.of(name, Inherited.NOTHING).with(BlankCheck.FORCED).create(NewRaw.sparse(bytes));
    }

    /// Shortens the name of a file in the target's directory, so that the directory can be renamed.
    private String relative(String file) {
        String last = new File(file).getName();
        return isNewFile && path.resolveSibling(last).toString().equals(file) && !last.contains(":") ? last : file;
    }

    private void createFile() throws IOException {
        Path real = ImagePlace.inRealDirectory(path);
        if (Files.readAllLines(Path.of("/proc/self/mountinfo"), StandardCharsets.ISO_8859_1).stream()
                .anyMatch(it -> it.contains("/systemd-private-") && real.startsWith(it.split(" ", -1)[4]))) {
            throw new IOException("systemd would delete %s, as the service has PrivateTmp=. Choose another directory"
                    .formatted(name));
        } else if (path.startsWith("/dev") && !path.startsWith("/dev/shm")) {
            throw new IOException("the device %s does not exist".formatted(name));
        }
        try {
            if (Files.notExists(partial)) {
                SideFiles.createImage(
                        partial,
                        new NeededFiles().add(server.graph(), chain.getFirst()).sources(),
                        /* mask= */ 0);
            }
        } catch (IOException e) {
            throw new IOException(
                    "the server cannot create %s: %s. The user %s must be able to write to its directory"
                            .formatted(name, FileErrors.reason(e), System.getProperty("user.name")),
                    e);
        }
        isNewFile = true;
        publish();
    }

    private boolean isLinked() {
        return NeededFiles.isSameFile(name, partial.toString());
    }

    /// Gives a new file its name durably. Fails if another file has taken that name.
    void publish() throws IOException {
        if (isNewFile && !isLinked()) {
            try {
                Files.createLink(path, partial);
            } catch (FileSystemException _) {
                // The file system may have no hard links.
                Files.move(partial, path);
                isRenamed = true;
            }
            DirectorySync.parentOf(path);
        }
    }

    private void hide() throws IOException {
        if (isLinked()) {
            Files.delete(path);
        } else if (isRenamed) {
            Files.move(path, partial);
            isRenamed = false;
        }
    }

    /// Leaves the image to the disk if that has switched to it, and removes it otherwise.
    @Override
    public void close() throws IOException {
        // A server that stops has closed its export. No disk can have switched to a file without its name.
        boolean isServed = (!isNewFile || Files.exists(path)) && isServed();
        Node opened = server.graph().node(node);
        if (isServed && Files.isRegularFile(path)) {
            try (DirectoryStream<Path> links =
                    Files.newDirectoryStream(path.resolveSibling(""), "*.????????.partial")) {
                for (Path link : links) {
                    if (!link.equals(path) && NeededFiles.isSameFile(name, link.toString())) {
                        Files.delete(link);
                        // A link that returned after a power cut would keep the space of a deleted image.
                        DirectorySync.parentOf(link);
                    }
                }
            }
        } else if (!isServed && isNewFile) {
            hide();
            Files.deleteIfExists(partial);
        }
        if (isServed) {
            claim.release();
        } else if (isClaimed) {
            operation.note("%s is incomplete, and must not be used as the disk.".formatted(name));
        }
        if (opened != null) {
            server.parts(opened).forEach(part -> part.setFilledThinly(false));
        }
        if (opened != null && server.graph().users(opened).isEmpty()) {
            server.graph().remove(opened);
            if (isClaimed && Files.isRegularFile(path)) {
                empty(0);
                claim.release();
            }
        } else if (opened != null) {
            server.graph().leaveToUsers(opened);
        }
    }
}
